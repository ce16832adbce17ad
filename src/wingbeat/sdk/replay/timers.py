"""Makes the parent's own timers part of its history: `asyncio.sleep`, and the timeouts of `wait`, `wait_for` and so on.

Only a timer that is pending while a call is open can race with a result, so only those are journaled.
"""

from __future__ import annotations

import asyncio
import contextvars
import functools
import sys
import time
import weakref
from collections.abc import Callable
from typing import Any

from ..needs import replace
from .branches import Branch, current
from .history import END, QUESTION_PREFIX, TIMER_PREFIX, Entry, History
from .journal import Journal
from .sequencer import Sequencer, Wait

BUDGET = 10_000
"""Timers that a launch journals, besides two for each call."""
FIRST_SLEEP = 5.0
"""A replay skips recorded sleeps, but the first of each line lasts up to this long: it may wait for a subprocess."""


class Timer:
    """The callback of a timer handle. It runs the real one at most once, and not after the handle is cancelled."""

    def __init__(self, timers: Timers, branch: Branch, place: str, sleep: bool, callback: Callable[[], object]) -> None:
        self.name = f"{TIMER_PREFIX}{branch.path}/{place}/{branch.count(place)}"
        self.branch, self.place, self.sleep = branch, place, sleep
        self.seconds = time.monotonic() - branch.active_at
        self.deadline = 0.0
        self.handle: asyncio.TimerHandle | None = None
        self.journaled = self.due = False
        self._timers, self._callback = timers, callback

    @property
    def pending(self) -> bool:
        return self.handle is not None and not self.handle.cancelled()

    def __call__(self) -> None:
        if self.journaled:
            self._timers.expire(self)
        else:
            self._timers.on_expiry(self)
            self.fire()

    def fire(self) -> None:
        if self.pending:
            assert self.handle is not None
            handle, self.handle = self.handle, None
            handle.cancel()
            self._callback()


class Timers:
    """The timers of one launch. A recorded timer fires at its place in the history, without waiting for its time."""

    def __init__(
        self, history: History, sequencer: Sequencer, journal: Journal, attempt: int, warn: Callable[[str], None]
    ) -> None:
        self._history, self._sequencer, self._journal = history, sequencer, journal
        self._attempt, self._warn = attempt, warn
        self.unrepeatable = ""
        self._budget, self._started = BUDGET, time.time()
        self._unjournaled: weakref.WeakSet[Timer] = weakref.WeakSet()
        self._recorded: list[tuple[Timer, float]] = []
        """Those that had not fired in the earlier launch, with their deadlines there."""
        self._restarted: list[tuple[Timer, float]] = []
        self._slept: set[str] = set()
        # A retry gets new timeouts, or it would fail like the attempt before.
        earlier = {name: entry for name, entry in history.timers.items() if entry["attempt"] != attempt}
        self._unfired = {name: entry for name, entry in earlier.items() if (END, name) in history.events}
        sequencer.redone |= set(self._unfired)
        sequencer.on_replayed, sequencer.on_delivery = self._on_replayed, self._check_restarted

    def add(self, timer: Timer, delay: float, schedule: Callable[[float], asyncio.TimerHandle]) -> asyncio.TimerHandle:
        """`schedule` makes the handle, for a delay."""
        sequencer, entry = self._sequencer, self._history.timers.get(timer.name)
        timer.deadline = time.time() + delay
        with sequencer.lock:
            if entry is None or entry["attempt"] != self._attempt:
                timer.handle = handle = schedule(delay)
                self._unjournaled.add(timer)
                if sequencer.open and not sequencer.replaying and self._journal_pending():
                    self._journal.commit_soon()
                return handle
            timer.journaled = True
            if (END, timer.name) in self._history.events:
                first = timer.sleep and timer.place not in self._slept
                self._slept.add(timer.place)
                timer.deadline = entry["deadline"]
                timer.handle = handle = schedule(min(delay, FIRST_SLEEP) if first else 0.0)
                return handle
            timer.handle = handle = schedule(delay)
            self._recorded.append((timer, entry["deadline"]))
            if not sequencer.replaying:
                self._resume_all()
            return handle

    def on_call(self) -> None:
        """Before a new call is journaled."""
        self._budget += 2
        if self._unjournaled:
            self._journal_pending()

    def on_expiry(self, timer: Timer) -> None:
        self._unfired.pop(timer.name, None)

    def expire(self, timer: Timer) -> None:
        """Its time has come. It fires in its turn."""
        sequencer, loop = self._sequencer, timer.branch.loop
        wait = Wait(timer.name, timer.branch, loop)

        def fire() -> None:
            sequencer.settle(wait)
            self._journal.commit_soon()
            timer.fire()

        with sequencer.lock:
            self.on_expiry(timer)
            if timer.pending and not timer.due:
                timer.due = True
                if timer.name in self._history.timers and (END, timer.name) not in sequencer.missing:
                    self._append(timer)  # A replay that has stopped has dropped its entry.
                sequencer.begin(wait)
                sequencer.ready(wait, lambda: loop.call_soon_threadsafe(fire), timer.deadline)

    def skip(self, name: str) -> None:
        """For a replay that does not start this recorded timer, as when a polling loop ends sooner."""
        line = name.rpartition("/")[0] + "/"
        sequencer, entry = self._sequencer, self._history.timers.get(name)
        events = [each for each in sequencer.missing if each[1].startswith(line)]
        sequencer.drop([each for each in events if each[1] not in sequencer.open])
        if entry and not entry["sleep"]:
            self._warn(f"{_title(entry)} had expired, and has not now")

    def finish(self) -> None:
        """At the task's end."""
        for entry in self._unfired.values():
            if not entry["sleep"]:
                self._warn(f"{_title(entry)} had expired in attempt {entry['attempt']}, and has not in this one")

    def _journal_pending(self) -> bool:
        timers = [timer for timer in self._unjournaled if timer.pending]
        self._unjournaled.clear()
        if len(timers) > self._budget:
            self.unrepeatable = f"it has used more than {BUDGET:,} timers beside its calls"
            return False
        self._budget -= len(timers)
        for timer in timers:
            timer.journaled = True
            self._append(timer)
        return True

    def _append(self, timer: Timer) -> None:
        fields = {name: getattr(timer, name) for name in ("name", "place", "sleep", "deadline", "seconds")}
        self._journal.append("timer", **fields)

    def _on_replayed(self) -> None:
        if self._sequencer.open:  # Such as for the timeout that a retry has started afresh.
            self._journal_pending()
        self._resume_all()

    def _resume_all(self) -> None:
        """A timer that was pending at the interruption keeps its deadline, but a timeout starts again if it guards work
        that the interruption may have delayed."""
        recorded, self._recorded = [each for each in self._recorded if each[0].pending], []
        if not recorded:
            return
        waits = self._sequencer.open.values()
        last_end = max((wait.rank for wait in waits if wait.rank and wait.rank < self._started), default=0.0)
        unfinished = [wait.name for wait in waits if wait.rank is None]
        only_signals = unfinished and all(QUESTION_PREFIX + name in self._history.records for name in unfinished)
        for timer, deadline in recorded:
            if not (timer.sleep or last_end > deadline or only_signals):
                self._restarted.append((timer, deadline))
                continue
            timer.deadline, loop = deadline, timer.branch.loop
            if (left := deadline - time.time()) <= 0:
                self.expire(timer)
            else:
                loop.call_soon_threadsafe(_expire_later, timer, left, context=contextvars.Context())

    def _check_restarted(self, wait: Wait) -> None:
        self._restarted = [each for each in self._restarted if each[0].pending and not each[0].due]
        for timer, deadline in self._restarted:
            if (wait.rank or 0) > deadline and not wait.name.startswith(TIMER_PREFIX):
                self._warn(f"{_title(vars(timer))} started again at the relaunch, and would have expired by now")


def _expire_later(timer: Timer, seconds: float) -> None:
    """The second handle must not outlive the first, or it would prevent a suspension."""
    if timer.pending:
        then = functools.partial(_expire_later, timer, seconds - 1) if seconds > 1 else timer
        timer.branch.loop.call_later(min(seconds, 1), then)


def _title(entry: Entry) -> str:
    return f"the timeout at {entry['place']}" if entry["place"] else "a timeout"


def _origin(package: str) -> tuple[str, bool] | None:
    """The line that starts the timer, and whether it sleeps. None in a library, which has timers for its own I/O."""
    frame: Any = sys._getframe(2)
    sleep = False
    while frame is not None and (module := frame.f_globals.get("__name__", "")).startswith("asyncio."):
        if module == "asyncio.events":
            return "", False  # The whole task is a `sleep` or `wait_for`, which people race against calls.
        sleep, frame = sleep or frame.f_code.co_name == "sleep", frame.f_back
    if frame is None or ("-packages/" in frame.f_code.co_filename and module.partition(".")[0] != package):
        return None
    return f"{frame.f_code.co_filename.rpartition('/')[2]}:{frame.f_lineno}", sleep


def _call_at(original: Callable[..., Any]) -> Callable[..., Any]:
    def call_at(loop: Any, when: float, callback: Any, *args: Any, context: Any = None) -> Any:
        branch = current()
        if branch is None or when is None or not branch.is_running() or not (origin := _origin(branch.owner.package)):
            return original(loop, when, callback, *args, context=context)
        context, now = context or contextvars.copy_context(), loop.time()
        timers: Timers = branch.launch.timers
        timer = Timer(timers, branch, *origin, functools.partial(context.copy().run, callback, *args))
        return timers.add(timer, when - now, lambda delay: original(loop, now + delay, timer, context=context))

    return functools.update_wrapper(call_at, original)


def install() -> None:
    replace("asyncio:BaseEventLoop.call_at", _call_at)
