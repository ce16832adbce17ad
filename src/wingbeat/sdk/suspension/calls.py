"""The calls that a task has in progress. Their results reach it one at a time, in the order of the history."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import threading
import time
from collections import Counter
from collections.abc import Iterator
from typing import Any

from .history import Diverged, History

SETTLE_ITERATIONS = 50
"""The most iterations of its event loop that a task gets for one result, before it receives the next."""


class Calls:
    """Shared by the task's threads, the SDK's controller thread and the monitor."""

    def __init__(self, history: History) -> None:
        self.history = history
        self.lock = threading.RLock()
        self.changes = 0
        """Grows with every call and every result, so that the monitor can tell that nothing happened."""
        self.last_call = self.last_change = time.monotonic()
        self.waits: dict[object, tuple[str, Any]] = {}
        """What the server could wait for in the task's place: a field of `Waits`, and a value for it."""
        self.exempt: set[object] = set()
        """The asyncio tasks and timers that belong to these waits."""
        self.requests = 0
        """Calls to the controller thread that have not returned."""
        self.open_traces: dict[str, str] = {}
        self.unrepeatable = ""
        """Why a replay would repeat work that is meant to run once."""
        self.parked: dict[str, str] = {}
        """Replayed calls that the task is expected to cancel again."""
        self.error = ""
        self.attention = threading.Event()
        self._counts: Counter[str] = Counter()
        self._finished: dict[str, concurrent.futures.Future[None]] = {}
        self._delivering = ""
        self._settling: asyncio.AbstractEventLoop | None = None
        self._frozen = False

    @property
    def withholds(self) -> bool:
        return bool(self._finished)

    def numbered(self, key: str) -> str:
        """A key for a call that the SDK does not name."""
        with self.lock:
            self._counts[key] += 1
            return f"{key}#{self._counts[key]}"

    async def begin(self, key: str, label: str) -> bool:
        """Returns whether the call is a replay. It never returns for one that the history rules out."""
        try:
            with self.lock:
                repeated = self.history.call(key, label)
                self._changed()
                self.last_call = self.last_change
                self._deliver_next()
        except Diverged as difference:
            await self.fail(str(difference))
        if self.error:
            await _forever()
        if repeated and key in self.history.cancelled:
            # The server would start it again.
            self.parked[key] = label
            try:
                await _forever()
            finally:
                del self.parked[key]
        return repeated

    async def finish(self, key: str) -> None:
        """Returns when the task may have the result."""
        turn: concurrent.futures.Future[None] = concurrent.futures.Future()
        turn.set_running_or_notify_cancel()
        with self.lock:
            self._finished[key] = turn
            self._deliver_next()
        try:
            if not turn.done():
                await asyncio.wrap_future(turn)
            with self.lock:
                self.history.end(key)
                self._changed()
        finally:
            with self.lock:
                self._finished.pop(key, None)
                if self._delivering == key:
                    self._settling = loop = asyncio.get_running_loop()
                    loop.call_soon(self._settle, loop, key, SETTLE_ITERATIONS)

    def cancel(self, key: str) -> None:
        with self.lock:
            self.history.cancel(key)
            self._changed()
            self._deliver_next()

    async def fail(self, difference: str) -> None:
        """Have the monitor end the attempt. An exception could be caught by the task."""
        self.error = self.error or difference
        self.attention.set()
        await _forever()

    @contextlib.contextmanager
    def waiting(self, field: str, value: Any, *timers: asyncio.TimerHandle) -> Iterator[None]:
        task, own = asyncio.current_task(), {asyncio.current_task(), *timers}
        self.waits[task] = field, value
        self.exempt |= own
        self.attention.set()
        try:
            yield
        finally:
            del self.waits[task]
            self.exempt -= own

    @contextlib.contextmanager
    def requesting(self) -> Iterator[None]:
        with self.lock:
            self.requests += 1
        try:
            yield
        finally:
            with self.lock:
                self.requests -= 1

    def freeze(self, changes: int) -> bool:
        """Withhold all results from now on, unless something has happened since `changes` was read."""
        with self.lock:
            self._frozen = changes == self.changes and not self._delivering
            return self._frozen

    def thaw(self) -> None:
        with self.lock:
            self._frozen = False
            if self._settling is not None and not self._settling.is_running():
                self._delivering, self._settling = "", None
            self._deliver_next()

    def unblock_replay(self) -> bool:
        """For a replay in which the task only waits. False if no recorded result is left to deliver."""
        with self.lock:
            if not self._delivering and not self.history.advance(set(self._finished)):
                return False
            self._deliver_next()
            return True

    def _changed(self) -> None:
        self.changes += 1
        self.last_change = time.monotonic()

    def _deliver_next(self) -> None:
        if self._delivering or self._frozen or self.error:
            return
        key = self.history.next_end() if self.history.replaying else next(iter(self._finished), None)
        if key in self._finished:
            self._delivering = key
            self._finished.pop(key).set_result(None)

    def _settle(self, loop: Any, key: str, iterations: int) -> None:
        """So that `asyncio.wait` sees results in the same batches in every launch."""
        if iterations and getattr(loop, "_ready", True):
            loop.call_soon(self._settle, loop, key, iterations - 1)
            return
        with self.lock:
            if self._delivering == key:
                self._delivering, self._settling = "", None
                self._deliver_next()


async def _forever() -> None:
    await asyncio.Event().wait()
