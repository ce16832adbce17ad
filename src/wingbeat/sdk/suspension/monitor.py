"""The thread that ends a task's process when the task has only waited for long enough, or its replay has diverged."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import json
import os
import sys
import threading
import time
from importlib import import_module
from typing import Any, NoReturn

from .calls import Calls
from .contract import HISTORY_FILE, MAX_WAITS, STATUS_FILE
from .idleness import BUSY, own_work

REPLAY_ERROR = "ReplayMismatch"
QUICK_POLL, SLOW_POLL = 0.02, 1.0
CONFIRMATIONS = 3
"""Inspections in a row that must find the task idle."""
SHORTEST_SLEEP = 1.0
"""A durable sleep that ends sooner is not worth a relaunch."""
REPORT_AFTER, REPORT_INTERVAL = 1.0, 10.0
"""Seconds before a blocker is reported, and between reports."""
STALL_SECONDS = 60.0
"""A replay that withholds a result fails after this long without progress, plus twice the last launch's duration."""
_ACTIONS = ("children", "conditions")


def say(text: str) -> None:
    with contextlib.suppress(OSError, ValueError):
        print(f"wingbeat: {text}", file=sys.stderr, flush=True)


class Monitor:
    def __init__(self, calls: Calls, controller: Any, *, task: str, prefix: str, after: float) -> None:
        self._calls, self._controller = calls, controller
        self._task, self._prefix, self._after = task, prefix, after
        self._started = self._last_work = time.monotonic()
        self._blocked: tuple[int, float] | None = None
        """`Calls.changes` and the time at which the current run of inspections first found a blocker."""
        self._reported, self._reported_at = "", -REPORT_INTERVAL
        self._logged: set[str] = set()
        self.stopped = False

    def run(self) -> None:
        calls, pause = self._calls, QUICK_POLL
        while not self.stopped:
            calls.attention.wait(pause)
            time.sleep(QUICK_POLL)
            calls.attention.clear()
            try:
                self._check()
            except Exception as error:  # The storage may be unavailable.
                self._log_once(f"not suspended: {type(error).__name__}: {error}")
                time.sleep(SLOW_POLL)
            calls.thaw()
            # Inspecting takes the interpreter's lock, so a task that stays busy is inspected less and less often.
            pause = min(max((time.monotonic() - calls.last_change) / 4, QUICK_POLL), SLOW_POLL)

    def _check(self) -> None:
        calls, now = self._calls, time.monotonic()
        if calls.error:
            self._fail(calls.error)
        changes = calls.changes
        if calls.history.replaying or calls.parked:
            return self._check_replay(changes, now - calls.last_change)
        if not calls.waits:
            self._last_work = now
            return self._report("")
        if now - calls.last_change < QUICK_POLL:
            return None
        if blocker := self._blocker() or self._own_work():
            # Loading a child's result is not work of the task's own, so only a blocker that lasts restarts the wait.
            if self._blocked is None or self._blocked[0] != changes:
                self._blocked = changes, now
            elif now - self._blocked[1] >= min(REPORT_AFTER, self._after):
                self._last_work = now
            if now - self._blocked[1] >= REPORT_AFTER and now - calls.last_call >= self._after:
                self._report(blocker)
            return None
        self._blocked = None
        if now - max(self._last_work, calls.last_call) < self._after:
            return self._report("")
        waits = self._waits()
        if waits and self._stays_idle() and calls.freeze(changes) and waits == self._waits():
            self._suspend(waits)
        return None

    def _check_replay(self, changes: int, quiet: float) -> None:
        calls, history = self._calls, self._calls.history
        if quiet < REPORT_AFTER:
            return
        # A wait may be for a result that was recorded, and that the server is slow to send again.
        with calls.lock:
            if history.replaying and history.next_end() in {value for _, value in list(calls.waits.values())}:
                return
        stalled = calls.withholds and quiet > STALL_SECONDS + 2 * history.seconds
        if stalled or (self._stays_idle() and changes == calls.changes):
            with calls.lock:
                if not calls.unblock_replay():
                    parked = next(iter(list(calls.parked.values())), "")
                    calls.error = history.omission() or f"it waits for {parked}, which it had cancelled"

    def _stays_idle(self) -> bool:
        for _ in range(CONFIRMATIONS):
            if self._own_work():
                return False
            time.sleep(QUICK_POLL)
        return not self._own_work()

    def _blocker(self) -> str:
        calls = self._calls
        if traces := list(calls.open_traces.values()):
            return f"{traces[0]} is in progress"
        if len(calls.waits) > MAX_WAITS:
            return f"it waits for more than {MAX_WAITS:,} actions"
        return calls.unrepeatable

    def _own_work(self) -> str:
        calls, controller = self._calls, self._controller
        if work := own_work({*calls.exempt, threading.current_thread(), controller._thread}):
            return work
        actions = sum(field in _ACTIONS for field, _ in list(calls.waits.values()))
        # The queue has the submissions that the server has not confirmed.
        if calls.requests != actions or controller._shared_queue._unfinished_tasks:
            return BUSY
        return BUSY if controller._loop is not None and controller._loop._ready else ""

    def _waits(self) -> dict[str, Any]:
        """The `Waits` to report; empty if there is nothing to wait for, or a sleep is about to end."""
        found: dict[str, list[Any]] = {}
        for field, value in list(self._calls.waits.values()):
            found.setdefault(field, []).append(value)
        waits: dict[str, Any] = {field: sorted(values) for field, values in found.items()}
        if "until" in waits:
            if waits["until"][0] - time.time() < SHORTEST_SLEEP:
                return {}
            # Rounded up, so that the relaunch finds it over.
            waits["until"] = dt.datetime.fromtimestamp(waits["until"][0] + 0.001, dt.timezone.utc).isoformat()
        return waits

    def _suspend(self, waits: dict[str, Any]) -> NoReturn:
        history = self._calls.history
        history.seconds = min(time.monotonic() - self._started, 1e9)
        self._store(HISTORY_FILE, history.encode())
        self._store(STATUS_FILE, json.dumps({"waits": {**waits, "calls": len(history.labels)}}).encode())
        say("suspending: the task only waits")
        _exit()

    def _fail(self, difference: str) -> NoReturn:
        message = (
            f"the replay of {self._task} after its suspension differs: {difference}. Nothing was started twice. A task "
            "that may be suspended must make the same calls with the same inputs each time: move clocks, random "
            "numbers and other outside state into a @flyte.trace function or a child task, or remove "
            "WINGBEAT_SUSPEND_AFTER"
        )
        errors = import_module("flyteidl2.core.execution_pb2").ExecutionError
        error = errors(code=REPLAY_ERROR, message=message, kind=errors.USER)
        # A retry would start the second copies.
        asyncio.run(import_module("flyte._internal.runtime.io").upload_error(error, self._prefix, recoverable=False))
        say(message)
        _exit()

    def _report(self, blocker: str) -> None:
        if blocker != self._reported and time.monotonic() - self._reported_at >= REPORT_INTERVAL:
            self._reported, self._reported_at = blocker, time.monotonic()
            self._store(STATUS_FILE, json.dumps({"blocker": blocker}).encode())
            if blocker:
                self._log_once(f"not suspended: {blocker}")

    def _log_once(self, text: str) -> None:
        if text not in self._logged:
            self._logged.add(text)
            say(text)

    def _store(self, name: str, data: bytes) -> None:
        asyncio.run(import_module("flyte.storage").put_stream(data, to_path=f"{self._prefix}/{name}"))


def _exit() -> NoReturn:
    """Without unwinding: the task's `finally` blocks would cancel its children."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(Exception):
            stream.flush()
    os._exit(0)
