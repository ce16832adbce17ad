"""The recent calls of each task of a project and domain: its own runs, and the runs in which other tasks called it."""

from __future__ import annotations

import asyncio
import datetime as dt
from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import partial
from typing import NamedTuple, TypedDict

from cachetools import LRUCache

from wingbeat.database import Connection, Database
from wingbeat.database.times import from_micros
from wingbeat.resources import ActionPhase, ActionType, CacheStatus
from wingbeat.server.api import words
from wingbeat.server.api.failures import FAILED
from wingbeat.server.api.query import TriggersQuery

RUNS_PER_TASK = 100
"""The newest that are counted: so many of a task's own runs, and so many runs in which it was called."""
RECENT_RUNS = 10
_REMEMBERED_DOMAINS = 100
_RUNS_PER_READ = 100
EXECUTED = f"phase <> {int(ActionPhase.RECOVERED)} AND cache_status <> {int(CacheStatus.HIT)}"
"""An SQL condition: the action's time is that of its task, and not of reusing a result."""
_SCOPE = "org = ? AND project = ? AND domain = ?"
_RUNS = f"SELECT run FROM actions WHERE {_SCOPE} AND parent = ''"
_CHANGED_RUNS = f"SELECT run, revision FROM actions WHERE {_SCOPE} AND parent = '' AND revision > ? ORDER BY revision"
_TOTALS = (
    "SELECT COALESCE(task_name, display_name), parent = '', run, MIN(display_name), MIN(phase), COUNT(*), "
    f"COUNT(*) FILTER (WHERE {FAILED}), COUNT(*) FILTER (WHERE phase = {ActionPhase.ABORTED:d}), "
    f"COUNT(*) - COUNT(ended_at), COUNT(ended_at) FILTER (WHERE {EXECUTED}), "
    f"SUM(ended_at - COALESCE(started_at, created_at)) FILTER (WHERE {EXECUTED}), MAX(created_at) "
    f"FROM actions WHERE {_SCOPE} AND run IN ({{}}) AND (parent = '' OR action_type = {ActionType.TASK:d}) "
    "GROUP BY 1, 2, 3"
)
Scope = tuple[str, str, str]


class _Totals(NamedTuple):
    """Of a run's root action, or of the children of one task in a run. Times are in microseconds."""

    task: str
    is_root: bool
    run: str
    name: str
    lowest_phase: int
    calls: int
    failed: int
    aborted: int
    unfinished: int
    executed: int
    duration: int | None
    last: int

    @property
    def phase(self) -> ActionPhase:
        """For several calls, the one that most needs attention."""
        if self.calls == 1:
            return ActionPhase(self.lowest_phase)
        if self.failed:
            return ActionPhase.FAILED
        if self.unfinished:
            return ActionPhase.RUNNING
        return ActionPhase.ABORTED if self.aborted else ActionPhase.SUCCEEDED


class CallsInRun(TypedDict):
    """`name` is the task's in the run's timeline. It is empty if the task is the run's root."""

    run: str
    name: str
    phase: words.Phase
    calls: int
    failed: int
    mean_ms: float | None
    last: dt.datetime


class CalledTask(TypedDict):
    """`mean_ms` covers the calls that have ended, and were neither reused nor cached. `runs` are the newest first."""

    task: str
    calls: int
    failed: int
    mean_ms: float | None
    runs: list[CallsInRun]


class _DomainCalls:
    """The newest `RUNS_PER_TASK` totals of each task in one project and domain, however long ago it was called.

    No index finds a task's calls across runs, so every run is read once. After that, a run is read only if its root
    has changed since `_revision`, or if it had unfinished calls. Hold `lock` to refresh it."""

    def __init__(self, db: Database, scope: Scope) -> None:
        self.lock = asyncio.Lock()
        self.newest: dict[tuple[str, bool], list[_Totals]] = defaultdict(list)
        self._db = db
        self._scope = scope
        self._revision = 0
        self._unfinished: set[str] = set()

    async def refresh(self) -> None:
        await self._forget_pruned_runs()
        changed = await self._db.read(lambda c: c.query(_CHANGED_RUNS, (*self._scope, self._revision)))
        runs = list({*self._unfinished, *(run for run, _ in changed)})
        for first in range(0, len(runs), _RUNS_PER_READ):
            batch = runs[first : first + _RUNS_PER_READ]
            self._replace(set(batch), await self._db.read(partial(self._read, batch)))
        if changed:
            self._revision = changed[-1][1]

    async def _forget_pruned_runs(self) -> None:
        kept = {each.run for totals in self.newest.values() for each in totals}
        pruned = await self._db.read(lambda c: kept.difference(run for (run,) in c.query(_RUNS, self._scope)))
        full = (totals for totals in self.newest.values() if len(totals) == RUNS_PER_TASK)
        if any(each.run in pruned for totals in full for each in totals):
            self._revision = 0  # Older runs take their places.
        self._replace(pruned, ())

    def _read(self, runs: Sequence[str], c: Connection) -> list[_Totals]:
        sql = _TOTALS.format(", ".join("?" * len(runs)))
        return [_Totals(*row) for row in c.query(sql, (*self._scope, *runs))]

    def _replace(self, runs: set[str], found: Iterable[_Totals]) -> None:
        self._unfinished -= runs
        for totals in self.newest.values():
            totals[:] = [each for each in totals if each.run not in runs]
        for each in found:
            self.newest[each.task, each.is_root].append(each)
            if each.unfinished:
                self._unfinished.add(each.run)
        for totals in self.newest.values():
            totals[:] = _newest_first(totals)[:RUNS_PER_TASK]


class RecentCalls:
    """Answers from what it remembers of each project and domain, after bringing that up to date."""

    def __init__(self, db: Database) -> None:
        self._db = db
        self._domains: LRUCache[Scope, _DomainCalls] = LRUCache(_REMEMBERED_DOMAINS)

    async def tasks(self, query: TriggersQuery) -> list[CalledTask]:
        """Each with its `RECENT_RUNS`, or with all that are counted if the query names the task."""
        domain = self._domains.setdefault(query.scope, _DomainCalls(self._db, query.scope))
        async with domain.lock:
            await domain.refresh()
        by_task: dict[str, list[_Totals]] = defaultdict(list)
        for (task, _), totals in domain.newest.items():
            if totals and query.task in ("", task):
                by_task[task] += totals
        shown = None if query.task else RECENT_RUNS
        return [_called(task, totals, shown) for task, totals in sorted(by_task.items())]


def _newest_first(totals: Iterable[_Totals]) -> list[_Totals]:
    return sorted(totals, key=lambda each: (each.last, each.run), reverse=True)


def _called(task: str, totals: list[_Totals], shown: int | None) -> CalledTask:
    return CalledTask(
        task=task,
        calls=sum(each.calls for each in totals),
        failed=sum(each.failed for each in totals),
        mean_ms=_mean_ms(totals),
        runs=[_in_run(each) for each in _newest_first(totals)[:shown]],
    )


def _in_run(totals: _Totals) -> CallsInRun:
    return CallsInRun(
        run=totals.run,
        name="" if totals.is_root else totals.name,
        phase=words.phase_class(totals.phase),
        calls=totals.calls,
        failed=totals.failed,
        mean_ms=_mean_ms([totals]),
        last=from_micros(totals.last),
    )


def _mean_ms(totals: Sequence[_Totals]) -> float | None:
    executed = sum(each.executed for each in totals)
    return sum(int(each.duration or 0) for each in totals) / executed / 1000 if executed else None
