"""WatchGroups: statistics of a project's runs, by task."""

from __future__ import annotations

import asyncio
import datetime as dt
from collections import Counter, defaultdict
from collections.abc import AsyncGenerator
from typing import Any

import msgspec
from flyteidl2.common.list_pb2 import Sort
from flyteidl2.workflow.run_service_pb2 import WatchGroupsResponse

from wingbeat.control.rpc import listing, wire
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.database import Filter, FilterFunction, Order, RecordQuery, Records
from wingbeat.resources import ActionRecord, normalize_org

MAX_RUNS = 1000
"""The newest runs that count, as in Flyte."""
RECENT = 10


async def watch_groups(records: Records, request: Any, interval: float) -> AsyncGenerator[Any, None]:
    """Every message holds all groups. With an end date there is only one."""
    query = _query(request)
    oldest_first = any(field.created_at == Sort.ASCENDING for field in request.known_sort_fields)
    sent: list[str] = []
    while True:
        by_task = defaultdict(list)
        for run in await records.list(query):
            by_task[run.task.name if run.task else run.name].append(run)
        names = list(reversed(by_task) if oldest_first else by_task)[: request.request.limit or None]
        gone = [{"task_name": name, "should_delete": True} for name in sent if name not in names]
        yield WatchGroupsResponse(task_groups=[*(_group(name, by_task[name]) for name in names), *gone], sentinel=True)
        if request.HasField("end_date"):
            return
        sent = names
        await asyncio.sleep(interval)


def _query(request: Any) -> RecordQuery:
    id = request.project_id
    if not id.name or not id.domain:
        raise InvalidRequest("the request must specify a project and a domain")
    scope = {"org": normalize_org(id.organization), "project": id.name, "domain": id.domain}
    query = listing.record_selection(request.request, (), parent="", **scope)
    bounds = {"start_date": FilterFunction.GREATER_THAN_OR_EQUAL, "end_date": FilterFunction.LESS_THAN_OR_EQUAL}
    period = [
        Filter("created_at", function, (wire.from_timestamp(getattr(request, field)),))
        for field, function in bounds.items()
        if request.HasField(field)
    ]
    filters = (*query.filters, *period)
    return msgspec.structs.replace(query, filters=filters, order_by=(Order("created_at"),), limit=MAX_RUNS)


def _group(name: str, runs: list[ActionRecord]) -> dict[str, Any]:
    errors = Counter(run.error.kind if run.error else "" for run in runs if run.phase in wire.FAILED_PHASES)
    return {
        "task_name": name,
        "short_name": runs[0].name,
        "environment_name": runs[0].environment,
        "total_runs": len(runs),
        "latest_run_time": runs[0].created_at,
        "latest_finished_time": max((run.ended_at for run in runs if run.ended_at), default=None),
        "recent_statuses": [{"run_name": run.id.run, "phase": int(run.phase)} for run in runs[:RECENT]],
        "average_failure_rate": errors.total() / len(runs),
        "average_duration": _mean([run.ended_at - run.created_at for run in runs if run.ended_at]),
        "average_time_to_running": _mean([run.started_at - run.created_at for run in runs if run.started_at]),
        "created_by": [wire.identity(user) for user in sorted({run.created_by for run in runs}) if user],
        "error_counts": {
            "user_error": errors["USER"],
            "system_error": errors["SYSTEM"],
            "unspecified_error": errors[""],
        },
        "phase_counts": [{"phase": int(p), "count": n} for p, n in Counter(run.phase for run in runs).items()],
    }


def _mean(durations: list[dt.timedelta]) -> dt.timedelta | None:
    return sum(durations, dt.timedelta()) / len(durations) if durations else None
