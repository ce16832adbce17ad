"""Warns of tasks and traces that are called in a thread without the task's context.

The SDK runs those as plain functions, on any back end. Giving the thread the context would change where they run.
"""

from __future__ import annotations

import functools
import os
import sys
import types
from collections.abc import Callable
from typing import Any

from .branches import Owner

NEED = "def flyte._context:Context.is_task_context"
ADVICE = "Use asyncio.to_thread(f, x), flyte.map, or pool.submit(contextvars.copy_context().run, f, x)"
RUNNING: set[Owner] = set()
"""The tasks of this process. In a reusable worker, the thread may belong to any of them."""


def watch_calls(original: Callable[[Any], bool]) -> Callable[[Any], bool]:
    def is_task_context(context: Any) -> bool:
        found = original(context)
        if not found and RUNNING and (label := _called_in(sys._getframe(1))):
            _report(label)
        return found

    return functools.update_wrapper(is_task_context, original)


def _called_in(frame: types.FrameType) -> str:
    module = frame.f_globals.get("__name__")
    if module == "flyte._trace":
        return f"trace {getattr(frame.f_locals.get('func'), '__name__', '')}"
    if module == "flyte._task":
        return f"task {getattr(frame.f_locals.get('self'), 'name', '')}"
    return ""


def _report(label: str) -> None:
    owners = [each for each in RUNNING.copy() if each.pid == os.getpid()]
    thread = "a thread" if len(owners) == 1 else "a thread of its worker"
    what = f"{label} was called in {thread} without the task's context"
    for owner in owners:
        launch = owner.launch()
        if not launch.traces.running:  # Otherwise the thread may be part of that trace.
            launch.unrepeatable = what
        launch.unrecorded = launch.unrecorded or label.partition(" ")[2]
        launch.differences.notify(f"{what}, so it is not recorded, and a relaunch may repeat it. {ADVICE}")
