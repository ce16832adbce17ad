"""Start-time fair queueing between runs, so that a run of a thousand actions does not delay a run of three.

An entry's round is one after its run's previous entry, and after the round being served. So a new run gets an equal
share from its arrival on, and no credit for the past.
"""

from __future__ import annotations

from collections import Counter

Position = tuple[int, int, int]
"""Negated priority, round, arrival number. The lowest is served first."""


class FairQueue:
    """Assigns positions. The caller stores the entries."""

    def __init__(self) -> None:
        self._round = 0
        self._last_round: dict[str, int] = {}
        self._queued: Counter[str] = Counter()
        self._arrivals = 0

    def join(self, run: str, priority: int) -> Position:
        self._last_round[run] = max(self._round, self._last_round.get(run, 0)) + 1
        self._queued[run] += 1
        self._arrivals += 1
        return (-priority, self._last_round[run], self._arrivals)

    def leave(self, run: str) -> None:
        """An entry of the run was served or cancelled."""
        self._queued[run] -= 1
        if not self._queued[run]:
            del self._queued[run], self._last_round[run]

    def served(self, place: Position) -> None:
        self._round = max(self._round, place[1])
