"""The name of one launch of an attempt."""

from __future__ import annotations

import re

from wingbeat.execution import TaskExecutionContext
from wingbeat.resources import TaskAction

_UNSAFE = re.compile(r"[^A-Za-z0-9_.-]")


def launch_token(context: TaskExecutionContext) -> str:
    """The name of one launch: the same for the same (identity, uid, attempt, generation), and no other's."""
    id = context.id
    name = f"{id.run[:32]}-{id.action[:32]}-{context.attempt}-{context.generation}-{_uid(context.action)}"
    return _UNSAFE.sub("_", name)


def is_launch_token(token: str, action: TaskAction) -> bool:
    """False for a name that an installed plugin has chosen for its launch of this action."""
    return token.endswith(f"-{_uid(action)}")


def _uid(action: TaskAction) -> str:
    return action.metadata.uid.replace("-", "")[:12]
