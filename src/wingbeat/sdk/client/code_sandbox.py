"""Marks the tasks of `flyte.sandbox.create`, which the SDK sends as ordinary container tasks, so that the server
confines their code. See plugins/container/confined.py."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any

from ..needs import replace

FEATURE = "confinement of flyte.sandbox code"
MODULE = "flyte.sandbox._code_sandbox"
MARK = "WINGBEAT_CODE_SANDBOX"
"""An environment variable of the task."""
_MAKE_TASK = f"def {MODULE}:_Sandbox._make_container_task"
NEEDS = (_MAKE_TASK, "attribute flyte._task:TaskTemplate.env_vars")


def install() -> None:
    replace(_MAKE_TASK, _marking)


def _marking(make_task: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(make_task)
    def marked(*args: Any, **options: Any) -> Any:
        task = make_task(*args, **options)
        task.env_vars = {**(task.env_vars or {}), MARK: "1"}
        return task

    return marked
