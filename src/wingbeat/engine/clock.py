"""The time for the engine's limits: what a clock that is set, or a computer that sleeps, does not change.

Limits are kept as moments of the wall clock, since they have to outlive this process. When that clock jumps against the
steady one, the moments that were written before the jump are moved with it.
"""

from __future__ import annotations

import datetime as dt
import uuid
from collections.abc import Callable

import msgspec
import structlog

from wingbeat.engine.state import EngineState

log = structlog.get_logger("wingbeat.engine")

JUMP = 2.0
"""Seconds between the two clocks, from one reading to the next, that are a jump and no drift."""


def utc_now() -> dt.datetime:
    return dt.datetime.now(dt.UTC)


class Clock:
    """Call it for the wall-clock time. Without a `steady` clock (in seconds) every time is taken as it comes."""

    def __init__(self, wall: Callable[[], dt.datetime] = utc_now, steady: Callable[[], float] | None = None) -> None:
        self._wall = wall
        self._steady = steady
        self._id = uuid.uuid4().hex[:8]
        self._last: tuple[dt.datetime, float] | None = None
        self.jumped = 0.0
        """Seconds, all jumps since this clock was made."""

    def __call__(self) -> dt.datetime:
        now = self._wall()
        if self._steady is not None:
            steady = self._steady()
            if self._last is not None:
                jump = (now - self._last[0]).total_seconds() - (steady - self._last[1])
                if abs(jump) >= JUMP:
                    self.jumped += jump
                    log.warning("the system clock jumped; timeouts were adjusted", seconds=round(jump, 1))
            self._last = now, steady
        return now

    def mend(self, state: EngineState) -> tuple[dt.datetime, EngineState]:
        """The time, and `state` with its moments as they would be if they had been written now. Ask anew after each
        wait: the clock may have jumped meanwhile."""
        now = self()
        shift = self.jumped - (state.clock_jumped if state.clock == self._id else 0.0)
        if not shift:
            return now, state
        mended = moved(state, shift)
        mended.clock, mended.clock_jumped = self._id, self.jumped
        return now, mended


def moved(state: EngineState, seconds: float) -> EngineState:
    """`state` with all its moments so much later."""
    by = dt.timedelta(seconds=seconds)
    return msgspec.structs.replace(
        state,
        not_before=state.not_before and state.not_before + by,
        queued_at=state.queued_at and state.queued_at + by,
        started_at=state.started_at and state.started_at + by,
        first_queued_at=state.first_queued_at and state.first_queued_at + by,
        paused_at=state.paused_at and state.paused_at + by,
    )
