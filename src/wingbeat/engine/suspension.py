"""Suspended actions: they stay running without a process, and are relaunched when something they wait for ends.

The decisions are pure. `Suspensions` follows the awaited actions in the watch cache, and stores nothing.
"""

from __future__ import annotations

import datetime as dt
import zlib
from collections.abc import Callable

import msgspec

from wingbeat.engine.clock import Clock
from wingbeat.engine.draft import Decision, Draft
from wingbeat.engine.state import EngineState, Replay, read_state
from wingbeat.engine.status import show_phase
from wingbeat.plugins.protocol import Transition, Waits
from wingbeat.resources import ActionId, ActionPhase, PluginPhase, Reason, TaskAction
from wingbeat.resources.records import RESUMING, SUSPENDED

DELAY_PER_WAIT = 0.1
"""Seconds by which each action that is still awaited delays a relaunch, so that more of them end meanwhile."""
BACKOFF = 4
"""The factor on that delay for each relaunch in a row after which the task made no new call."""
LONGEST_DELAY = 900.0


class Progress(msgspec.Struct):
    """What has become of the actions that a suspended one waits for."""

    pending: set[ActionId]
    first_end: dt.datetime | None = None
    clock_jumped: float = 0.0
    """The `Clock.jumped` that `first_end` goes by."""
    signalled: bool = False
    """A condition has ended."""
    failed: bool = False


def decide_suspend(action: TaskAction, state: EngineState, transition: Transition, *, now: dt.datetime) -> Decision:
    """The launch has ended because it only waited. That costs no retry and no system failure."""
    waits, before = transition.waits, state.replay
    assert waits is not None
    replay = Replay(calls=waits.calls, digest=zlib.crc32(msgspec.json.encode(waits)))
    if before is not None and before.calls == waits.calls:
        replay = msgspec.structs.replace(before, digest=replay.digest, idle=before.idle + 1)
    draft = Draft(action, state, now)
    new, status = draft.state, draft.status
    new.generation, new.suspensions = state.generation + 1, state.suspensions + 1
    new.plugin, new.checkpoint, new.suspended, new.replay, new.reason = None, None, waits, replay, ""
    new.started_at = state.started_at or now
    new.first_queued_at = state.first_queued_at or now
    new.logs_available = True
    if before is not None and before.digest == replay.digest:
        # It saw no end where we saw one: it waits for a run of another server, or its watch lags.
        new.not_before = now + _delay(1.0, replay)
    status.system_failures = 0
    status.plugin_phase, status.plugin_state, status.plugin_state_version = PluginPhase.RUNNING.wire_name, b"", 0
    reason = f"{SUSPENDED}waiting for {_describe(waits)}"
    show_phase(status, PluginPhase.RUNNING, reason, now)
    draft.event(ActionPhase.RUNNING, reasons=(*transition.reasons, Reason(reason, now)), pod=transition.pod)
    return draft.finish(wait_reason=reason, finalize=True)


def resume_at(state: EngineState, progress: Progress) -> dt.datetime | None:
    """When to relaunch, given what has ended so far; None while nothing has."""
    waits, replay = state.suspended, state.replay or Replay()
    assert waits is not None
    moments = [waits.until] if waits.until else []
    if progress.first_end is not None:
        # A task that has survived one failure without a new call probably collects them.
        urgent = progress.signalled or (progress.failed and not replay.saw_failure)
        moments.append(progress.first_end + _delay(0 if urgent else DELAY_PER_WAIT * len(progress.pending), replay))
    return min(moments, default=None)


def decide_resume(action: TaskAction, state: EngineState, progress: Progress, *, now: dt.datetime) -> Decision:
    draft = Draft(action, state, now)
    draft.state.suspended, draft.state.not_before = None, None
    if progress.failed and state.replay is not None:
        draft.state.replay = msgspec.structs.replace(state.replay, saw_failure=True)
    draft.event(ActionPhase.RUNNING, reasons=(Reason(f"{RESUMING}the task runs again from its start", now),))
    return draft.finish(wait_reason="", again=True)


def _delay(seconds: float, replay: Replay) -> dt.timedelta:
    return dt.timedelta(seconds=min(seconds * BACKOFF ** min(replay.idle, 10), LONGEST_DELAY))


def _describe(waits: Waits) -> str:
    parts = [
        f"{len(found):,} {one if len(found) == 1 else many}"
        for found, one, many in ((waits.children, "child", "children"), (waits.conditions, "signal", "signals"))
        if found
    ]
    if waits.runs:
        parts.append(f"run {waits.runs[0][2][:63]}" if len(waits.runs) == 1 else f"{len(waits.runs):,} runs")
    if waits.until:
        parts.append(f"a sleep until {waits.until.astimezone(dt.UTC):%Y-%m-%d %H:%M:%S} UTC")
    return " and ".join(parts)


def is_suspended(action: TaskAction) -> bool:
    return not (action.terminal or action.deleting) and read_state(action).suspended is not None


class Suspensions:
    """`on_watch_event` must be a handler of the engine's watch cache."""

    def __init__(
        self,
        find: Callable[[ActionId], TaskAction | None],
        requeue: Callable[[ActionId], None],
        clock: Clock,
    ) -> None:
        self._find, self._requeue, self._clock = find, requeue, clock
        self._progress: dict[ActionId, tuple[int, Progress]] = {}
        """With the generation that it belongs to."""
        self._waiters: dict[ActionId, dict[ActionId, None]] = {}

    def progress(self, id: ActionId, state: EngineState) -> Progress:
        """Of a suspended action. From the first call on, each end of an awaited action requeues it."""
        known, waits = self._progress.get(id), state.suspended
        if known is not None and known[0] == state.generation:
            return self._follow_clock(known[1])
        assert waits is not None
        self.forget(id)
        conditions = {id.run_id.action(name) for name in waits.conditions}
        awaited = conditions | {id.run_id.action(name) for name in waits.children}
        progress = Progress(set())
        for other in awaited | {ActionId(id.org, *parts) for parts in waits.runs}:
            found = self._find(other)
            if found is not None and not found.terminal:
                progress.pending.add(other)
                self._waiters.setdefault(other, {})[id] = None
            else:
                self._ended(progress, other in conditions, found is not None and not _succeeded(found))
        self._progress[id] = state.generation, progress
        return progress

    def forget(self, id: ActionId) -> None:
        if (known := self._progress.pop(id, None)) is not None:
            for other in known[1].pending:
                del self._waiters[other][id]
                if not self._waiters[other]:
                    del self._waiters[other]

    def on_watch_event(self, old: TaskAction | None, new: TaskAction | None) -> None:
        if not self._progress or (action := new or old) is None or (new is not None and not new.terminal):
            return
        self.forget(action.id)
        for id in self._waiters.pop(action.id, ()):
            progress = self._progress[id][1]
            progress.pending.remove(action.id)
            self._ended(progress, action.is_condition, not _succeeded(action))
            self._requeue(id)

    def _follow_clock(self, progress: Progress) -> Progress:
        if progress.first_end is not None:
            progress.first_end += dt.timedelta(seconds=self._clock.jumped - progress.clock_jumped)
            progress.clock_jumped = self._clock.jumped
        return progress

    def _ended(self, progress: Progress, signalled: bool, failed: bool) -> None:
        if progress.first_end is None:
            progress.first_end, progress.clock_jumped = self._clock(), self._clock.jumped
        progress.signalled |= signalled
        progress.failed |= failed


def _succeeded(action: TaskAction) -> bool:
    return action.terminal and read_state(action).phase is ActionPhase.SUCCEEDED
