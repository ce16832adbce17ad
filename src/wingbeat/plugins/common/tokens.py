"""The name of one launch of an attempt."""

from __future__ import annotations

import re

from wingbeat.execution import TaskExecutionContext

_UNSAFE = re.compile(r"[^A-Za-z0-9_.-]")


def launch_token(context: TaskExecutionContext) -> str:
    """The name of one launch: the same for the same (identity, uid, attempt, generation), and no other's."""
    id = context.id
    uid = context.action.metadata.uid.replace("-", "")[:12]
    name = f"{id.run[:32]}-{id.action[:32]}-{context.attempt}-{context.generation}-{uid}"
    return _UNSAFE.sub("_", name)
