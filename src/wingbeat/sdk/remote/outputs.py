"""Makes the outputs of an action that has not succeeded an error. The SDK returns None for each of them.

All ways to outputs, of runs too, lead through two methods of `ActionDetails`. Other servers keep the SDK's behavior.
Pods get this file through `bundle.py`.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import AsyncIterator, Awaitable, Callable
from importlib import import_module
from typing import Any

from ..needs import replace
from .routes import NEEDS as ROUTE_NEEDS
from .routes import ActionRoutes

FEATURE = "client outputs of failed runs"
_DETAILS = "flyte.remote._action:ActionDetails"
_METHODS = tuple(f"async,syncify {_DETAILS}.{name}(self)!" for name in ("outputs", "output_literals"))
NEEDS = (
    *_METHODS,
    *(f"attribute {_DETAILS}.{name}" for name in ("pb2", "_outputs", "_action_data")),
    *ROUTE_NEEDS,
    "def flyte._internal.runtime.convert:convert_error_to_native(err)",
    *(f"def flyte.errors:{name}(message)" for name in ("ActionAbortedError", "TaskTimeoutError")),
)
WAITING = "client waiting for failed runs"
WAITING_NEEDS = ("def,syncify flyte.remote._action:Action.watch(self,cache_data_on_done,wait_for)!",)

_SUCCEEDED = (5, 10)
"""The phases SUCCEEDED and RECOVERED. Older versions of flyteidl2 have no name for the latter."""


async def _first_failure(server: ActionRoutes, action: str) -> str:
    """The task that failed first, and a parent that raised another error, with their tracebacks.
    Empty if the server does not say."""
    try:
        first, *later = (await server.get("outcome", action=action))["failures"]
        parts = [f"Task {first['task']} (action {first['action']}) failed first:\n{first['traceback']}"]
        parts += [f"Then task {each['task']} failed:\n{each['traceback']}" for each in later]
        return "\n".join(parts)
    except Exception:  # This must not hide the action's own error.
        return ""


async def _error(server: ActionRoutes, details: Any) -> Exception:
    """Of the type that a parent task gets for the same ending."""
    from flyte import errors
    from flyteidl2.common import phase_pb2
    from flyteidl2.core.execution_pb2 import ExecutionError

    run, phase, info = details.id.run.name, details.status.phase, details.error_info
    subject = f"Action {details.id.name} of run {run}" if details.metadata.parent else f"Run {run}"
    if phase == phase_pb2.ACTION_PHASE_ABORTED:
        reason = details.abort_info.reason or "no reason was given"
        return errors.ActionAbortedError(f"{subject} has no outputs, because it was aborted: {reason}")
    if phase not in (phase_pb2.ACTION_PHASE_FAILED, phase_pb2.ACTION_PHASE_TIMED_OUT):
        return errors.RuntimeUserError("RunNotDoneError", f"{subject} has not finished; call wait() before outputs()")
    timed_out = phase == phase_pb2.ACTION_PHASE_TIMED_OUT
    cause = await _first_failure(server, details.id.name) or info.message
    message = f"{subject} has no outputs, because it {'timed out' if timed_out else 'failed'}. {cause}"
    code = getattr(info, "code", "") or "ActionFailed"  # Older versions of flyteidl2 do not have the field.
    kinds = {info.KIND_USER: ExecutionError.USER, info.KIND_SYSTEM: ExecutionError.SYSTEM}
    error: Exception = import_module("flyte._internal.runtime.convert").convert_error_to_native(
        ExecutionError(kind=kinds.get(info.kind, ExecutionError.UNKNOWN), code=code, message=message)
    )
    return errors.TaskTimeoutError(message) if timed_out and not isinstance(error, errors.TaskTimeoutError) else error


def _has_outputs(action: Any) -> bool:
    """Whether the SDK's object knows of a success, and holds no data from before that."""
    data, declared = action._action_data, action.pb2.task.task_template.interface.outputs.variables
    is_stale = data is not None and bool(declared) and not data.HasField("outputs")
    return action.pb2.status.phase in _SUCCEEDED and not is_stale


async def _require_success(action: Any) -> None:
    """The SDK's object is a snapshot, so only the server knows that the action has not succeeded."""
    if _has_outputs(action):
        return
    server = ActionRoutes(action.pb2.id)
    details = await server.details()
    if not server.is_wingbeat:
        return
    if details.status.phase not in _SUCCEEDED:
        raise await _error(server, details)
    action.pb2.CopyFrom(details)
    action._action_data = action._outputs = None


def _checked(original: Callable[[Any], Awaitable[Any]]) -> Callable[[Any], Awaitable[Any]]:
    @functools.wraps(original)
    async def checked(self: Any) -> Any:
        await _require_success(self)
        return await original(self)

    return checked


def _without_prefetch(original: Callable[..., Any]) -> Callable[..., AsyncIterator[Any]]:
    @functools.wraps(original)
    async def watch(self: Any, cache_data_on_done: bool = False, *args: Any, **kwargs: Any) -> AsyncIterator[Any]:
        async with contextlib.aclosing(original(self, False, *args, **kwargs)) as updates:
            async for latest in updates:
                yield latest

    return watch


def install() -> None:
    for need in _METHODS:
        replace(need, _checked)


def install_waiting() -> None:
    """The SDK fills its cache by asking for the outputs, but `wait()` must return for a failed run too. They are
    fetched when they are first used."""
    replace(WAITING_NEEDS[0], _without_prefetch)
