"""Makes a task's cancellation of a child reach the server.

The SDK sends the abort once and ignores a failure. It sends none if the response to the child's submission is still
outstanding. In both cases the child would run to its end, while its parent takes it for cancelled.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import functools
from importlib import import_module
from typing import Any

from ..needs import replace, unmet
from .journal import say

FEATURE = "aborts of children"
_CORE = "flyte._internal.controllers.remote._core"
_ACTION = "flyte._internal.controllers.remote._action:Action"
_LAUNCH = f"async {_CORE}:Controller._bg_launch(self,action)!"
_CANCEL = f"async {_CORE}:Controller._bg_cancel_action(self,action)!"
_PUBLIC_CANCEL = f"async {_CORE}:Controller.cancel_action(self,action)!"
NEEDS = (
    _LAUNCH,
    _CANCEL,
    f"def {_CORE}:_actions_metadata(action)",
    f"{_CORE}:ConnectError",
    f"{_CORE}:httpx.TransportError",
    f"{_CORE}:actions_service_pb2.AbortRequest",
    f"{_CORE}:queue_service_pb2.AbortQueuedActionRequest",
    *(
        f"attribute {_CORE}:Controller.{name}"
        for name in ("_actions_service", "_queue_service", "_rate_limiter", "_max_retries")
    ),
    f"attribute {_ACTION}.started",
    f"def {_ACTION}.is_terminal",
)
_SUBMISSION = "_wingbeat_submission"
"""On an action whose submission has begun: an event that is set while no request for it is outstanding."""
_NOTHING_TO_ABORT = ("NOT_FOUND", "FAILED_PRECONDITION", "ABORTED")
_FIRST_BACKOFF_SECONDS = 0.1
_MAX_BACKOFF_SECONDS = 5.0
_pending: set[asyncio.Task[None]] = set()
"""The event loop holds only weak references to tasks."""


class _Answer:
    """Stands for that event when another thread has sent the request."""

    def __init__(self, answered: concurrent.futures.Future[None]) -> None:
        self._answered = answered

    async def wait(self) -> None:
        await asyncio.wrap_future(self._answered)


def note_submission(action: Any, answered: concurrent.futures.Future[None]) -> None:
    """The action was submitted without the SDK. An abort must not overtake that request."""
    setattr(action, _SUBMISSION, _Answer(answered))


async def _launch(original: Any, controller: Any, action: Any) -> None:
    answered = asyncio.Event()
    setattr(action, _SUBMISSION, answered)
    try:
        await original(controller, action)
    finally:
        answered.set()


async def _cancel(original: Any, controller: Any, action: Any) -> None:
    """On the controller's thread. A second cancellation ends the wait, but not the abort."""
    if not action.is_terminal() and (action.started or hasattr(action, _SUBMISSION)):
        abort = asyncio.create_task(_abort(controller, action))
        _pending.add(abort)
        abort.add_done_callback(_pending.discard)
        action.started = False  # The SDK then marks it as cancelled, and sends nothing.
        await original(controller, action)
        await asyncio.shield(abort)
    else:
        await original(controller, action)


async def _abort(controller: Any, action: Any) -> None:
    """Repeats the request as often as the SDK repeats a submission. Raises RuntimeSystemError after that."""
    if submission := getattr(action, _SUBMISSION, None):
        await submission.wait()
    failures = 0
    while problem := await _send(controller, action):
        message = f"could not abort the cancelled child {action.name}, which may still be running: {problem}"
        if failures == controller._max_retries:
            say(message)  # Nothing may await the child.
            raise import_module("flyte.errors").RuntimeSystemError("AbortFailed", message)
        if not failures:
            say(f"{message}. Trying again.")
        await asyncio.sleep(min(_FIRST_BACKOFF_SECONDS * 2 ** min(failures, 10), _MAX_BACKOFF_SECONDS))
        failures += 1


async def _send(controller: Any, action: Any) -> str:
    """Why the request failed; empty if the server has accepted it, or has nothing to abort."""
    core = import_module(_CORE)
    try:
        async with controller._rate_limiter:
            if controller._actions_service:
                request = core.actions_service_pb2.AbortRequest(action_id=action.action_id)
                await controller._actions_service.abort(request, headers=core._actions_metadata(action))
            else:
                request = core.queue_service_pb2.AbortQueuedActionRequest(action_id=action.action_id)
                await controller._queue_service.abort_queued_action(request)
    except core.ConnectError as error:
        return "" if error.code.name in _NOTHING_TO_ABORT else f"{error.code.name}: {error.message}"
    except core.httpx.TransportError as error:  # While the login is renewed.
        return repr(error)
    return ""


def _report_unconfirmed(problem: str) -> Any:
    async def hook(original: Any, controller: Any, action: Any) -> None:
        say(f"the cancelled child {action.name} may go on, because this version of flyte does not fit: {problem}")
        await original(controller, action)

    return hook


def _wrapping(hook: Any) -> Any:
    def wrap(original: Any) -> Any:
        @functools.wraps(original)
        async def patched(controller: Any, action: Any) -> None:
            await hook(original, controller, action)

        return patched

    return wrap


def install() -> None:
    """An SDK that does not fit still sends its own abort. Refusing the call would lose that one too."""
    if not (problem := unmet(NEEDS)):
        replace(_LAUNCH, _wrapping(_launch))
        replace(_CANCEL, _wrapping(_cancel))
    elif not unmet((_PUBLIC_CANCEL,)):
        replace(_PUBLIC_CANCEL, _wrapping(_report_unconfirmed(problem)))
