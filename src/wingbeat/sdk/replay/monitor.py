"""The thread that ends a replay which cannot go on, and that suspends the task. Most first launches do not need it."""

from __future__ import annotations

import contextvars
import threading
import time

from .debugger import PROCESS
from .history import BRANCH_PREFIX, END, TIMER_PREFIX
from .launch import Launch
from .suspension import CONFIRMATIONS, QUICK_POLL, Suspension, Waiting
from .timers import FIRST_SLEEP

BLOCKED_POLL, SLOW_POLL = 0.002, 1.0
QUIET_SECONDS = 0.25
"""Without a call or result, before the task is inspected."""
PATIENCE = {False: (10.0, 600.0), True: (60.0, float("inf"))}
"""By whether a mismatch fails the task: how long a task that is not idle gets for its next recorded call, in addition
to twice what it took before, and at most."""
SUSPECTED_SECONDS = 1.0, 30.0
"""The same if its branch has made another call instead."""


class Monitor:
    """A replay that withholds something either makes progress, or is stopped with a mismatch."""

    def __init__(self, launch: Launch, waiting: Waiting) -> None:
        self._launch, self._waiting = launch, waiting
        after = launch.options.suspend_after
        self._suspension = None if after is None else Suspension(launch, waiting, after)
        self._attention = threading.Event()
        self._context: contextvars.Context | None = contextvars.copy_context()
        """None once the thread has started."""
        self._stopped = False

    def wake(self) -> None:
        self._attention.set()
        with self._launch.sequencer.lock:
            context, self._context = self._context, None
        if context is not None:
            threading.Thread(target=context.run, args=(self._run,), name="wingbeat-replay", daemon=True).start()

    def stop(self) -> None:
        self._stopped = True
        self._attention.set()

    def _run(self) -> None:
        launch, sequencer, pause = self._launch, self._launch.sequencer, None
        while True:
            self._attention.wait(pause)
            time.sleep(BLOCKED_POLL)
            self._attention.clear()
            if self._stopped:
                return
            contended = sequencer.unblock()
            if sequencer.replaying:
                self._check_replay()
            elif self._suspension is not None and not launch.differences.error:
                self._suspension.check()
            # Inspecting takes the interpreter's lock, so a task that stays busy is inspected less and less often.
            pause = min(max((time.monotonic() - sequencer.changed_at) / 4, 0 if contended else QUICK_POLL), SLOW_POLL)
            if not (contended or sequencer.replaying or self._suspension):
                pause = None

    def _check_replay(self) -> None:
        launch, sequencer = self._launch, self._launch.sequencer
        with sequencer.lock:
            if not sequencer.missing or sequencer.in_progress or launch.differences.error:
                return
            changes, quiet = sequencer.changes, time.monotonic() - max(sequencer.changed_at, PROCESS.stopped_at)
            kind, name = next(iter(sequencer.missing))
            if quiet < QUICK_POLL or (kind == END and name in sequencer.open):
                return
            stalled = sequencer.withholds and quiet > self._patience(name)
        if stalled or (quiet > QUIET_SECONDS and self._is_idle()):
            with sequencer.lock:
                if changes != sequencer.changes:
                    return
                if name.startswith(TIMER_PREFIX):
                    launch.timers.skip(name)
                elif name.startswith(BRANCH_PREFIX):
                    sequencer.drop([(kind, name)])
                else:
                    launch.differences.mismatch(launch.omission())
                    if not launch.differences.error:
                        sequencer.stop_replay()

    def _patience(self, name: str) -> float:
        launch, twice = self._launch, 2 * self._launch.history.seconds.get(name, 0.0)
        if name.startswith((TIMER_PREFIX, BRANCH_PREFIX)):
            return FIRST_SLEEP + 1 + twice
        least, most = PATIENCE[launch.differences.refuses_other_calls]
        if name in launch.suspicions:
            least, most = (0, 0) if launch.suspicions[name][1] else SUSPECTED_SECONDS
        return min(least + twice, most)

    def _is_idle(self) -> bool:
        """Never in a reusable worker, where the work may be another action's."""
        for _ in range(CONFIRMATIONS):
            if self._launch.options.shared or self._waiting.own_work():
                return False
            time.sleep(QUICK_POLL)
        return True
