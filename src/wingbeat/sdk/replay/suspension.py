"""Ends a task's process when the task has only waited for long enough. Its relaunch is an ordinary replay."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import json
import os
import sys
import threading
import time
from collections.abc import Iterator
from importlib import import_module
from typing import Any, NoReturn

from .contract import MAX_WAITS, STATUS_FILE
from .idleness import BUSY, own_work
from .journal import say
from .launch import Launch

QUICK_POLL = 0.02
CONFIRMATIONS = 3
"""Inspections in a row that must find the task idle."""
SHORTEST_SLEEP = 1.0
"""A durable sleep that ends sooner is not worth a relaunch."""
REPORT_AFTER, REPORT_INTERVAL = 1.0, 10.0
"""Seconds before a blocker is reported, and between reports."""
_ACTIONS = ("children", "conditions")


class Waiting:
    """What the task waits for, and whether it does anything else. Written by the task's threads and the SDK's."""

    def __init__(self, launch: Launch) -> None:
        self._launch = launch
        self.waits: dict[object, tuple[str, Any]] = {}
        """What the server could wait for in the task's place: a field of `Waits`, and a value for it."""
        self.exempt: set[object] = set()
        """The asyncio tasks and timers that belong to these waits."""
        self.requests = 0
        """Calls to the controller thread that have not returned."""

    @contextlib.contextmanager
    def on(self, field: str, value: Any, *timers: asyncio.TimerHandle) -> Iterator[None]:
        task, own = asyncio.current_task(), {asyncio.current_task(), *timers}
        self.waits[task] = field, value
        self.exempt |= own
        if self._launch.options.suspend_after is not None:
            self._launch.attention()
        try:
            yield
        finally:
            del self.waits[task]
            self.exempt -= own

    @contextlib.contextmanager
    def requesting(self) -> Iterator[None]:
        with self._launch.sequencer.lock:
            self.requests += 1
        try:
            yield
        finally:
            with self._launch.sequencer.lock:
                self.requests -= 1

    def own_work(self) -> str:
        """Besides the SDK's controller thread. For the monitor's thread."""
        return own_work({*self.exempt, threading.current_thread(), getattr(self._launch.controller, "_thread", None)})


class Suspension:
    """A task is suspended only if a replay would be exact, and nothing is lost with its process."""

    def __init__(self, launch: Launch, waiting: Waiting, after: float) -> None:
        self._launch, self._waiting, self._after = launch, waiting, after
        self._last_work = time.monotonic()
        self._blocked: tuple[int, float] | None = None
        """`Sequencer.changes` and the time at which the current run of inspections first found a blocker."""
        self._reported, self._reported_at = "", -REPORT_INTERVAL
        self._logged: set[str] = set()

    def check(self) -> None:
        """Does not return if the task is suspended."""
        try:
            self._check()
        except Exception as error:  # The storage may be unavailable.
            self._log_once(f"not suspended: {type(error).__name__}: {error}")
            time.sleep(REPORT_AFTER)
        self._launch.sequencer.thaw()

    def _check(self) -> None:
        launch, sequencer, now = self._launch, self._launch.sequencer, time.monotonic()
        changes = sequencer.changes
        if not self._waiting.waits:
            self._last_work = now
            return self._report("")
        if now - sequencer.changed_at < QUICK_POLL:
            return None
        if blocker := self._blocker() or self._own_work():
            # Loading a child's result is not work of the task's own, so only a blocker that lasts restarts the wait.
            if self._blocked is None or self._blocked[0] != changes:
                self._blocked = changes, now
            elif now - self._blocked[1] >= min(REPORT_AFTER, self._after):
                self._last_work = now
            if now - self._blocked[1] >= REPORT_AFTER and now - launch.last_call >= self._after:
                self._report(blocker)
            return None
        self._blocked = None
        if now - max(self._last_work, launch.last_call) < self._after:
            return self._report("")
        waits = self._waits()
        if waits and self._stays_idle() and sequencer.freeze(changes) and waits == self._waits():
            self._suspend(waits)
        return None

    def _stays_idle(self) -> bool:
        for _ in range(CONFIRMATIONS):
            if self._own_work():
                return False
            time.sleep(QUICK_POLL)
        return not self._own_work()

    def _blocker(self) -> str:
        launch = self._launch
        if traces := list(launch.traces.running.values()):
            return f"{traces[0].record.label} is in progress"
        if len(self._waiting.waits) > MAX_WAITS:
            return f"it waits for more than {MAX_WAITS:,} actions"
        if launch.differences.found and not launch.differences.strict:
            return "it differs from its earlier launch, and each further one would repeat work"
        return launch.unrepeatable or launch.timers.unrepeatable

    def _own_work(self) -> str:
        launch, waiting, controller = self._launch, self._waiting, self._launch.controller
        if work := waiting.own_work():
            return work
        actions = sum(field in _ACTIONS for field, _ in list(waiting.waits.values()))
        # The queue has the submissions that the server has not confirmed.
        if waiting.requests != actions or controller._shared_queue._unfinished_tasks:
            return BUSY
        with launch.sequencer.lock:
            busy = launch.sequencer.in_progress or launch.sequencer.withholds or launch.differences.sending
        return BUSY if busy or getattr(controller._loop, "_ready", None) else ""

    def _waits(self) -> dict[str, Any]:
        """The `Waits` to report; empty if there is nothing to wait for, or a sleep is about to end."""
        found: dict[str, list[Any]] = {}
        for field, value in list(self._waiting.waits.values()):
            found.setdefault(field, []).append(value)
        waits: dict[str, Any] = {field: sorted(values) for field, values in found.items()}
        if "until" in waits:
            if waits["until"][0] - time.time() < SHORTEST_SLEEP:
                return {}
            # Rounded up, so that the relaunch finds it over.
            waits["until"] = dt.datetime.fromtimestamp(waits["until"][0] + 0.001, dt.timezone.utc).isoformat()
        return waits

    def _suspend(self, waits: dict[str, Any]) -> NoReturn:
        launch = self._launch
        asyncio.run(launch.journal.flush())
        if launch.journal.problem:
            raise OSError(launch.journal.problem)
        self._store({"waits": {**waits, "calls": launch.calls}})
        say("suspending: the task only waits")
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(Exception):
                stream.flush()
        os._exit(0)  # Without unwinding: the task's `finally` blocks would cancel its children.

    def _report(self, blocker: str) -> None:
        if blocker != self._reported and time.monotonic() - self._reported_at >= REPORT_INTERVAL:
            self._reported, self._reported_at = blocker, time.monotonic()
            self._store({"blocker": blocker})
            if blocker:
                self._log_once(f"not suspended: {blocker}")

    def _log_once(self, text: str) -> None:
        if text not in self._logged:
            self._logged.add(text)
            say(text)

    def _store(self, status: dict[str, Any]) -> None:
        path = f"{self._launch.prefix}/{STATUS_FILE}"
        asyncio.run(import_module("flyte.storage").put_stream(json.dumps(status).encode(), to_path=path))
