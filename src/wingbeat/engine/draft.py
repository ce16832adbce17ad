"""A decision, and the status in the making that it comes from."""

from __future__ import annotations

import datetime as dt

import msgspec

from wingbeat.engine.state import EndedAttempt, EngineState, read_state, write_state
from wingbeat.resources import (
    ActionEvent,
    ActionPhase,
    CacheStatus,
    ErrorInfo,
    PodRecord,
    Reason,
    TaskAction,
    TaskActionStatus,
)


class Decision(msgspec.Struct, frozen=True, kw_only=True):
    """What the shell must do, in this order: abort, persist status with events, finalize, requeue."""

    status: TaskActionStatus | None = None
    """The status to persist; None: nothing changed."""
    events: tuple[ActionEvent, ...] = ()
    wait_reason: str | None = None
    ended: EndedAttempt | None = None
    """The attempt that the persisted status says is over, and may still hold something."""
    abort_attempt: bool = False
    """End what runs for this attempt before the status is written."""
    finalize_attempt: bool = False
    """Free what the attempt holds once the status is written."""
    again: bool = False
    wake_at: dt.datetime | None = None
    can_wait: float = 0.0
    """Seconds for which the status need not be persisted: what comes meanwhile goes into the same write."""

    def after(self, earlier: Decision) -> Decision:
        """Both in one: this one was made from the status of an `earlier` one, which was not persisted."""
        return msgspec.structs.replace(
            self,
            status=self.status or earlier.status,
            events=(*earlier.events, *self.events),
            wait_reason=self.wait_reason if self.wait_reason is not None else earlier.wait_reason,
        )


class Draft:
    """A status in the making: a copy of the action's, its engine state, and the events that go with them."""

    def __init__(self, action: TaskAction, state: EngineState, now: dt.datetime) -> None:
        self.original = action
        self.before = state
        self.status = action.status.copy()
        self.state = msgspec.structs.replace(state)
        self.now = now
        self.events: list[ActionEvent] = []

    def event(
        self,
        phase: ActionPhase,
        *,
        at: dt.datetime | None = None,
        final: bool = True,
        error: ErrorInfo | None = None,
        reasons: tuple[Reason, ...] = (),
        output_uri: str = "",
        report_uri: str = "",
        cache: CacheStatus = CacheStatus.DISABLED,
        value: bytes = b"",
        signalled_by: str = "",
        abort_reason: str = "",
        aborted_by: str = "",
        pod: PodRecord | None = None,
    ) -> None:
        self.events.append(
            ActionEvent(
                id=self.original.id,
                attempt=self.status.attempts or 1,
                phase=phase,
                version=self.state.event_version,
                occurred_at=at or self.now,
                final=final,
                error=error,
                reasons=reasons,
                output_uri=output_uri,
                report_uri=report_uri,
                cache_status=cache,
                value=value,
                signalled_by=signalled_by,
                abort_reason=abort_reason,
                aborted_by=aborted_by,
                logs_available=self.state.logs_available,
                pod=pod,
            )
        )
        self.state.event_version += 1
        self.state.phase = phase

    def finish(
        self,
        *,
        wait_reason: str | None = None,
        abort: bool = False,
        finalize: bool = False,
        again: bool = False,
        wake_at: dt.datetime | None = None,
        can_wait: float = 0.0,
    ) -> Decision:
        old, new = self.original.status, self.status
        new.attempts = new.attempts or 1
        new.state_json = old.state_json
        if finalize and self.before.plugin is not None:
            self.state.ended = EndedAttempt(self.original.attempt, self.before.generation, self.before.plugin)
        changed = bool(self.events) or new != old or self.state != read_state(self.original)
        if changed:
            new.state_json = write_state(self.original.id, new.plugin_phase, self.state, self.now)
        return Decision(
            status=new if changed else None,
            events=tuple(self.events),
            wait_reason=wait_reason if changed else None,
            ended=self.state.ended,
            abort_attempt=abort,
            finalize_attempt=finalize,
            again=again,
            wake_at=wake_at,
            can_wait=can_wait,
        )
