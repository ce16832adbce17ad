"""A timeout for very many calls that rarely reach it. One timer serves them all."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


class CallTimedOut(Exception):
    """The call took too long, and was cancelled."""


class CallTimeout:
    """As `asyncio.timeout`, with the same number of seconds for each call."""

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self._loop = asyncio.get_running_loop()
        self._since: dict[asyncio.Task[Any], float] = {}
        """Who waits for a call, the longest first."""
        self._over: set[asyncio.Task[Any]] = set()
        self._timer: asyncio.TimerHandle | None = None

    async def wait(self, call: Coroutine[Any, Any, T], task: asyncio.Task[Any]) -> T:
        """What the call returns. Raises CallTimedOut. `task` is the one that waits, for one call at a time."""
        self._since[task] = self._loop.time()
        if self._timer is None:
            self._timer = self._loop.call_later(self.seconds, self._expire)
        try:
            return await call
        except asyncio.CancelledError:
            if task in self._over and task.cancelling() == 1:
                raise CallTimedOut from None
            raise
        finally:
            del self._since[task]
            if task in self._over:
                # Also when the call took no notice: the task itself is to go on.
                self._over.discard(task)
                task.uncancel()

    def _expire(self) -> None:
        self._timer = None
        for task, since in self._since.items():
            left = since + self.seconds - self._loop.time()
            if left > 0:
                self._timer = self._loop.call_later(left, self._expire)
                return
            if task not in self._over:
                self._over.add(task)
                task.cancel()
