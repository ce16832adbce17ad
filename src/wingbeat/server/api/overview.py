"""What needs attention in the projects that the caller may see: signals, failures, late schedules and load."""

from __future__ import annotations

import datetime as dt
from typing import Any, NamedTuple, NotRequired, TypedDict

from wingbeat.auth import ALL_PROJECTS, Role, caller
from wingbeat.control.rpc.clock import now_micros
from wingbeat.database import Connection, Database, RecordQuery, queries, rows
from wingbeat.database.times import from_micros
from wingbeat.resources import DEFAULT_ORG, ActionPhase
from wingbeat.scheduling.budget import Budget
from wingbeat.server.api.capacity import LIVE, STATES, ActionList, BudgetUse
from wingbeat.server.api.failed_runs import FailedRunPage, failed_runs
from wingbeat.server.api.failures import FAILED, Failures
from wingbeat.server.api.query import OverviewQuery
from wingbeat.server.api.runs import summary
from wingbeat.server.api.server_status import ServerMonitor, ServerStatus

INTERVALS = 24
MAX_SIGNALS = 20


class RunCounts(TypedDict):
    """Runs created in the interval that begins at `start`."""

    start: dt.datetime
    succeeded: int
    failed: int
    other: int


class LateSchedule(TypedDict):
    project: str
    domain: str
    task: str
    name: str
    outcome: str
    ticks: int
    last: dt.datetime


class ProjectLoad(TypedDict):
    """`runs` and `failed` count runs of the period. `running` and `waiting` count actions now."""

    project: str
    runs: int
    failed: int
    running: int
    waiting: int


class Overview(TypedDict):
    """`server` is for admins of all projects. A cluster has no `budget`.

    `signals` are the oldest conditions that wait, whatever the period."""

    signals: ActionList
    history: list[RunCounts]
    failures: FailedRunPage
    schedules: list[LateSchedule]
    projects: list[ProjectLoad]
    budget: NotRequired[BudgetUse]
    server: NotRequired[ServerStatus]


class _Selection(NamedTuple):
    """A condition on org, project and domain, and a period in microseconds."""

    scope: str
    params: list[Any]
    since: int
    interval: int

    @property
    def runs(self) -> str:
        return f"{self.scope} AND parent = '' AND created_at >= {self.since}"

    @property
    def in_live_runs(self) -> str:
        runs = f"SELECT org, project, domain, run FROM actions WHERE {self.scope} AND parent = '' AND {LIVE}"
        return f"(org, project, domain, run) IN ({runs})"


async def overview(
    db: Database, failures: Failures, budget: Budget | None, monitor: ServerMonitor | None, query: OverviewQuery
) -> Overview:
    visible = RecordQuery(org=DEFAULT_ORG, project=query.project, domain=query.domain, projects=caller().projects)
    period = query.hours * 3600 * 10**6
    chosen = _Selection(*queries.where(visible), now_micros() - period, period // INTERVALS)

    def read(c: Connection) -> Overview:
        return Overview(
            signals=_signals(c, chosen),
            history=_history(c, chosen),
            failures=failed_runs(c, failures, chosen.runs, chosen.params, query),
            schedules=_schedules(c, chosen),
            projects=_projects(c, chosen),
        )

    result = await db.read(read)
    if budget is not None and caller().roles:
        result["budget"] = {"used": budget.used(), "total": budget.total()}
    if monitor is not None and caller().may(Role.ADMIN, ALL_PROJECTS):
        result["server"] = await monitor.status()
    return result


def _history(c: Connection, chosen: _Selection) -> list[RunCounts]:
    starts = (from_micros(chosen.since + index * chosen.interval) for index in range(INTERVALS))
    history = [RunCounts(start=start, succeeded=0, failed=0, other=0) for start in starts]
    for index, total, failed, succeeded in c.query(
        f"SELECT (created_at - {chosen.since}) / {chosen.interval}, COUNT(*), COUNT(*) FILTER (WHERE {FAILED}), "
        f"COUNT(*) FILTER (WHERE phase = {int(ActionPhase.SUCCEEDED)}) FROM actions WHERE {chosen.runs} GROUP BY 1",
        chosen.params,
    ):
        counts = history[min(index, INTERVALS - 1)]  # Another replica's clock may be ahead.
        counts["succeeded"] += succeeded
        counts["failed"] += failed
        counts["other"] += total - succeeded - failed
    return history


def _signals(c: Connection, chosen: _Selection) -> ActionList:
    source = f"actions WHERE {chosen.in_live_runs} AND {STATES['paused']}"
    oldest = c.query(f"SELECT {rows.COLUMNS} FROM {source} ORDER BY created_at LIMIT {MAX_SIGNALS}", chosen.params)
    total = len(oldest)
    if total == MAX_SIGNALS:
        total = c.query(f"SELECT COUNT(*) FROM {source}", chosen.params)[0][0]
    return {"total": total, "actions": [summary(rows.to_record(row)) for row in oldest]}


def _schedules(c: Connection, chosen: _Selection) -> list[LateSchedule]:
    found = c.query(
        "SELECT project, domain, task_name, name, outcome, SUM(ticks), MAX(due_at) FROM trigger_ticks "
        f"JOIN triggers USING (org, project, domain, task_name, name) WHERE {chosen.scope} AND deleted = 0 "
        f"AND due_at >= {chosen.since} GROUP BY 1, 2, 3, 4, 5 ORDER BY 7 DESC",
        chosen.params,
    )
    return [
        LateSchedule(
            project=project, domain=domain, task=task, name=name, outcome=outcome, ticks=ticks, last=from_micros(last)
        )
        for project, domain, task, name, outcome, ticks, last in found
    ]


def _projects(c: Connection, chosen: _Selection) -> list[ProjectLoad]:
    def counts(source: str, first: str, second: str) -> dict[str, tuple[int, int]]:
        columns = f"project, COUNT(*) FILTER (WHERE {first}), COUNT(*) FILTER (WHERE {second})"
        found = c.query(f"SELECT {columns} FROM actions WHERE {source} GROUP BY 1", chosen.params)
        return {project: (one, other) for project, one, other in found}

    runs = counts(chosen.runs, "TRUE", FAILED)
    actions = counts(f"{chosen.in_live_runs} AND {LIVE}", STATES["running"], STATES["waiting"])
    loads = []
    for name in sorted({*runs, *actions}):
        (total, failed), (running, waiting) = runs.get(name, (0, 0)), actions.get(name, (0, 0))
        loads.append(ProjectLoad(project=name, runs=total, failed=failed, running=running, waiting=waiting))
    return loads
