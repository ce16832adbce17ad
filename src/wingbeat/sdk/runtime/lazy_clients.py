"""Defers the SDK's service clients and controller thread, which a task needs only if it calls the server.

Their HTTP sessions are still created at the start, before the task can change variables such as HTTP_PROXY.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import os
import threading
from collections.abc import Callable, Coroutine
from importlib import import_module
from typing import Any


def defer_service_clients() -> None:
    client_set: Any = import_module("flyte.remote._client.controlplane").ClientSet
    initialize = client_set.__init__

    def __init__(self: Any, session_cfg: Any) -> None:
        self._wingbeat_session = session_cfg

    def __getattr__(self: Any, name: str) -> Any:
        attributes = vars(self)
        if session := attributes.get("_wingbeat_session"):
            # Built aside, so that another thread never sees half of it.
            initialize(complete := object.__new__(client_set), session)
            for key, value in vars(complete).items():
                attributes.setdefault(key, value)
            attributes["_wingbeat_session"] = None
        return object.__getattribute__(self, name)

    client_set.__init__, client_set.__getattr__ = __init__, __getattr__


class _Deferred:
    """A controller thread that starts on first use."""

    def __init__(self, start: Callable[[], None]) -> None:
        self._start, self._pid, self._lock = start, os.getpid(), threading.Lock()
        self.started: concurrent.futures.Future[None] = concurrent.futures.Future()
        self.started.set_running_or_notify_cancel()  # A cancelled waiter must not cancel it.

    def start(self) -> None:
        if self._pid == os.getpid():  # A process that the task forks has no controller.
            with self._lock:
                if not self.started.done():
                    self._start()
                    self.started.set_result(None)


def defer_controller() -> None:
    controller: Any = import_module("flyte._internal.controllers.remote._core").Controller
    syncify = import_module("flyte.syncify").syncify
    start, run, watch = controller._start, controller._run_coroutine_in_controller_thread, controller.watch_for_errors

    async def connect(pending: Coroutine[Any, Any, Any]) -> Any:
        return await pending

    connect_now = syncify(connect)

    def _start(self: Any) -> None:
        if asyncio._get_running_loop() is syncify._bg_loop.loop:  # It could not wait for itself.
            start(self)
            return
        client = connect_now(self._client_coro)

        def start_thread() -> None:
            self._client_coro = asyncio.sleep(0, client)
            start(self)

        self._wingbeat_deferred = _Deferred(start_thread)

    def run_in_thread(self: Any, coro: Any) -> Any:
        if self._wingbeat_deferred:
            self._wingbeat_deferred.start()
        return run(self, coro)

    async def watch_for_errors(self: Any) -> Any:
        if self._wingbeat_deferred:
            await asyncio.wrap_future(self._wingbeat_deferred.started)
        return await watch(self)

    def only_if_started(original: Callable[..., Any]) -> Callable[..., Any]:
        async def method(self: Any, *args: Any, **kwargs: Any) -> Any:
            unused = self._wingbeat_deferred and not self._wingbeat_deferred.started.done()
            return None if unused else await original(self, *args, **kwargs)

        return method

    controller._wingbeat_deferred, controller._start = None, _start
    controller._run_coroutine_in_controller_thread, controller.watch_for_errors = run_in_thread, watch_for_errors
    for name in ("stop", "_finalize_parent_action"):
        setattr(controller, name, only_if_started(getattr(controller, name)))
