"""Sends a parent's new children and traces on a step stream, instead of through the SDK's controller thread.

The SDK keeps whatever else: conditions, aborts, calls that the server knows already, and each call that the server has
refused or whose stream has ended. It then submits the call again, which has no effect if the first submission had one.
"""

from __future__ import annotations

import asyncio
import contextvars
import functools
import os
import random
import threading
from collections.abc import Callable
from importlib import import_module
from typing import Any
from urllib.parse import SplitResult, urlsplit

from ..needs import replace_coroutine, unmet
from .aborts import NEEDS as ABORT_NEEDS
from .aborts import note_submission
from .branches import hidden
from .differences import action_id
from .step_stream import StepStream

FEATURE = "step stream"
_ACTION = "flyte._internal.controllers.remote._action:Action"
_WATCH = "async flyte._internal.controllers.remote._informer:Informer.watch(self)!"
_FIELDS = ("action_id", "parent_action_name", "group", "task", "trace", "inputs_uri", "run_output_base", "cache_key")
NEEDS = (
    _WATCH,
    *ABORT_NEEDS,
    *(f"attribute {_ACTION}.{name}" for name in (*_FIELDS, "queue")),
    f"def {_ACTION}.merge_state(self,obj)!",
    "flyte._context:root_context_var",
    "flyte._context:Context(data)",
    "flyte._context:ContextData",
    "flyteidl2.actions.actions_service_pb2:WatchForUpdatesRequest",
)
MAX_STREAMS = 8
"""That one launch opens. Each begins with a list of all children, and a task can create any number of event loops."""
UNLIMITED_RATE = 100_000
"""The server's default for `_F_MAX_QPS`. Only the SDK keeps to a lower one."""
_THIS_MACHINE = ("127.0.0.1", "::1")
_REQUEST_ID_LENGTH = 4

CURRENT_STEPS: contextvars.ContextVar[Steps | None] = contextvars.ContextVar("wingbeat_steps", default=None)
_is_installed = False


def _local_endpoint() -> SplitResult | None:
    """With the task's credential in its path. A proxy on the way to any other server may not be full-duplex."""
    endpoint, rate = urlsplit(os.environ.get("_U_EP_OVERRIDE", "")), os.environ.get("_F_MAX_QPS", "")
    is_local = endpoint.scheme == "http" and endpoint.hostname in _THIS_MACHINE and endpoint.port
    return endpoint if is_local and rate.isdigit() and int(rate) >= UNLIMITED_RATE else None


class Steps:
    """The step streams of one launch: at most one that is open for each event loop. Thread-safe."""

    def __init__(self, context: Any, waiting: Callable[[], Any], *, is_own_server: bool) -> None:
        """`context` is the SDK's `TaskContext`, and `waiting` gives the launch's `Waiting`."""
        self._context, self._waiting, self._pid = context, waiting, os.getpid()
        self._may_open = MAX_STREAMS if is_own_server and _is_installed else 0
        self._streams: dict[asyncio.AbstractEventLoop, StepStream] = {}
        self._has_drawn = False
        self._lock = threading.Lock()

    @functools.cached_property
    def _endpoint(self) -> SplitResult | None:
        return _local_endpoint()

    def draw_request_id(self) -> None:
        """The SDK takes the id of its watch from `random`. A seeded task gets the same numbers whichever way its calls
        take, and however often it connects, because a launch draws exactly once: at its first call."""
        with self._lock:
            is_first, self._has_drawn = not self._has_drawn, True
        if is_first and _is_installed:
            random.choices(range(2), k=_REQUEST_ID_LENGTH)

    async def is_new(self, name: str) -> bool:
        """Whether a stream shows that the server has no child or trace of that name."""
        return await self._stream_for(name) is not None

    async def run(self, action: Any) -> Any:
        """Submit the SDK's action, and return it when it has ended. None leaves it to the SDK."""
        self.draw_request_id()
        if action.parent_action_name != self._context.action.name:  # A run in the task's own process.
            return None
        if action.started or (stream := await self._stream_for(action.name)) is None:
            return None
        step, waiting, task = stream.submit(action), self._waiting(), asyncio.current_task()
        waiting.exempt.add(task)
        try:
            await step.wait(until_started=True)
            if not (step.has_ended or step.is_lost):
                with waiting.on("children", action.name):
                    await step.wait()
        except asyncio.CancelledError:
            note_submission(action, stream.abandon(step))
            raise
        finally:
            waiting.exempt.discard(task)
        if step.is_lost:
            note_submission(action, stream.abandon(step))
            return None
        return action

    def close(self) -> None:
        with self._lock:
            self._may_open, streams = 0, list(self._streams.values())
            self._streams.clear()
        for stream in streams:
            stream.close()

    async def _stream_for(self, name: str) -> StepStream | None:
        """The open stream of the caller's event loop, unless the server knows that name."""
        if self._pid != os.getpid():
            return None
        loop = asyncio.get_running_loop()
        if (stream := self._streams.get(loop)) is None or stream.has_ended:
            stream = await self._open(loop)
        return stream if stream is not None and await stream.is_open() and name not in stream.known else None

    async def _open(self, loop: asyncio.AbstractEventLoop) -> StepStream | None:
        if not self._may_open or self._endpoint is None:
            return None
        stream = StepStream(self._waiting().exempt)
        with self._lock:
            if self._may_open <= 0:
                return None
            self._may_open -= 1
            self._streams[loop] = stream
        with hidden():
            await stream.open(self._endpoint, action_id(self._context.action))
        with self._lock:
            if not stream.has_connected and loop in self._streams:  # The server is restarting.
                self._may_open += 1
        return stream


async def _watch(original: Any, informer: Any) -> None:
    """In an asyncio task of its own. Without the task's context, the SDK draws no request id from `random`."""
    if (steps := CURRENT_STEPS.get()) is not None:
        steps.draw_request_id()
        context = import_module("flyte._context")
        context.root_context_var.set(context.Context(context.ContextData()))
    await original(informer)


def install() -> None:
    global _is_installed
    if not unmet(NEEDS):
        replace_coroutine(_WATCH, _watch)
        _is_installed = True
