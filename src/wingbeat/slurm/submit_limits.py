"""The site's submit limits, as capacities of the budget."""

from __future__ import annotations

import math
from collections.abc import Hashable

import msgspec

from wingbeat.machine.protocol import BatchJob
from wingbeat.slurm.claims import limit_scope
from wingbeat.slurm.table import JobTable

AFTER_END_SECONDS = 2.0
"""Slurm counts a job toward a submit limit for a moment after its supervisor has reported."""


class _Limit(msgspec.Struct, kw_only=True):
    size: int
    """How many jobs to offer next; 0 after even one was refused."""
    reason: str
    ends: int
    """`JobTable.ends` at the last refusal."""
    retry_at: float
    reopened: bool = False


class SubmitLimits:
    """Slurm does not say how much room is left, and the user's other jobs take some too. So the capacity of a scope
    that has refused jobs is a guess: halved by a refusal, doubled by a success, and closed when even one job is
    refused. It opens again for as many jobs as have ended since, or after `retry_seconds` for one."""

    def __init__(self, table: JobTable, retry_seconds: float) -> None:
        self._table, self._retry = table, retry_seconds
        self._limits: dict[Hashable, _Limit] = {}

    def covers(self, kind: BatchJob) -> bool:
        """Whether jobs of this kind are at a limit."""
        return bool(self._limits) and (kind in self._limits or limit_scope(kind) in self._limits)

    def refused(self, scope: Hashable, count: int, message: str, now: float) -> None:
        """`count` jobs were too many. The caller puts them back."""
        table, freed = self._table, self._table.last_end + AFTER_END_SECONDS
        retry_at = min(now + self._retry, freed if freed > now else math.inf)
        reason = f"waiting for Slurm to accept more jobs: {message}"
        self._limits[scope] = _Limit(size=0, reason=reason, ends=table.ends, retry_at=retry_at)
        self._resize(scope, count // 2)

    def accepted(self, kind: BatchJob, count: int) -> None:
        """The caller runs admission."""
        for scope in (limit_scope(kind), kind):
            if limit := self._limits.get(scope):
                self._resize(scope, 1 if limit.reopened else max(limit.size, 2 * count))
                limit.reopened = False

    def update(self, now: float) -> float:
        """Open what may have room again, and forget what nothing waits for. Returns the seconds until the next call."""
        table, budget = self._table, self._table.budget
        for scope, limit in list(self._limits.items()):
            if limit.size and not (budget.waiting_for(scope) or budget.in_use(scope)):
                del self._limits[scope]
                budget.set_capacity(scope, None, "")
        closed = {scope: limit for scope, limit in self._limits.items() if not limit.size}
        for limit in closed.values():
            if table.ends > limit.ends:
                limit.retry_at = min(limit.retry_at, table.last_end + AFTER_END_SECONDS)
        if (wait := min((limit.retry_at - now for limit in closed.values()), default=math.inf)) > 0:
            return wait
        for scope, limit in closed.items():  # All at once: one limit may span them, and then priority has to decide.
            limit.reopened = True
            self._resize(scope, max(1, table.ends - limit.ends))
        table.admit()
        return math.inf

    def _resize(self, scope: Hashable, size: int) -> None:
        self._limits[scope].size = size
        self._table.budget.set_capacity(scope, size, self._limits[scope].reason)
