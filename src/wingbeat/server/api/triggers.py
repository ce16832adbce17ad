"""The triggers of a project, with their next fire times."""

from __future__ import annotations

import asyncio
import datetime as dt
from collections.abc import Mapping
from typing import Annotated, Any, Literal, TypedDict

import msgspec
from flyteidl2.task.common_pb2 import TriggerAutomationSpec
from flyteidl2.trigger.trigger_definition_pb2 import TriggerSpec

from wingbeat.auth import caller_name
from wingbeat.control.deployments.backfill_plan import resolve_trigger
from wingbeat.control.deployments.overlap import overlap_policy
from wingbeat.control.deployments.schedule_history import zone_of
from wingbeat.control.deployments.schedules import BadSchedule, Cron, Every, Schedule, stored_schedule
from wingbeat.control.deployments.ticks import Tick, irregular_ticks
from wingbeat.control.deployments.trigger_history import TriggerChange, trigger_changes
from wingbeat.control.deployments.triggers import set_overlap
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.identity import process_user
from wingbeat.database import Database
from wingbeat.database.times import from_micros, optional_time
from wingbeat.resources import DEFAULT_ORG
from wingbeat.sdk.text.words import exact_span
from wingbeat.server.api.query import TicksQuery, TriggersQuery
from wingbeat.server.api.words import Phase, phase_class

Name = Annotated[str, msgspec.Meta(pattern=r"^[^\x00]+$")]
UPCOMING = 3
_SELECT = (
    "SELECT task_name, name, active, automation, updated_at, triggered_at, trouble, spec FROM triggers "
    "WHERE org = ? AND project = ? AND domain = ? AND deleted = 0 ORDER BY task_name, name"
)
_IRREGULAR = (
    "SELECT task_name, name, outcome, SUM(ticks) FROM trigger_ticks WHERE org = ? AND project = ? AND domain = ? "
    "GROUP BY task_name, name, outcome"
)
_RECENT = (
    "SELECT run, phase, created_at FROM actions WHERE org = ? AND project = ? AND domain = ? AND parent = '' "
    "AND task_name = ? AND trigger_name = ? ORDER BY created_at DESC LIMIT 5"
)


class TriggeredRun(TypedDict):
    run: str
    phase: Phase


class Trigger(TypedDict):
    """`recent` has its newest runs, the newest first. `last` is when it was last due or started a run, also in a
    backfill or by hand."""

    task: str
    name: str
    active: bool
    when: str
    on_artifact: bool
    scheduled: bool
    zone: str
    next: list[dt.datetime]
    last: dt.datetime | None
    error: str
    overlap: str
    irregular: dict[str, int]
    recent: list[TriggeredRun]


class TriggerHistory(TypedDict):
    """`keeps_state`: the server runs with `--trigger-state keep`."""

    keeps_state: bool
    changes: list[TriggerChange]


class OverlapRequest(msgspec.Struct, forbid_unknown_fields=True):
    """The policy holds until the trigger is deployed again."""

    project: Name
    domain: Name
    task: Name
    name: Name
    policy: Literal["allow", "skip", "queue", "replace"]


async def change_overlap(db: Database, request: OverlapRequest) -> None:
    key, user = (DEFAULT_ORG, request.project, request.domain, request.task, request.name), caller_name(process_user())
    await db.write(lambda c: set_overlap(c, key, request.policy, user))


async def triggers(
    db: Database, query: TriggersQuery, overlap_by_queue: Mapping[str, str] | None = None
) -> list[Trigger]:
    rows, counts = await db.read(lambda c: (c.query(_SELECT, query.scope), c.query(_IRREGULAR, query.scope)))
    wanted = [row for row in rows if query.task in ("", row[0])]
    found = await asyncio.to_thread(lambda: {row[:2]: _trigger(row, overlap_by_queue or {}) for row in wanted})
    for task, name, outcome, count in counts:
        if (task, name) in found:
            found[task, name]["irregular"][outcome] = int(count)
    recent = await db.read(lambda c: {key: c.query(_RECENT, (*query.scope, *key)) for key in found})
    for key, runs in recent.items():
        found[key]["recent"] = [TriggeredRun(run=run, phase=phase_class(phase)) for run, phase, _ in runs]
        if runs:
            started = from_micros(runs[0][2])
            found[key]["last"] = max(started, found[key]["last"] or started)
    return list(found.values())


async def ticks(db: Database, query: TicksQuery) -> list[Tick]:
    return await db.read(lambda c: irregular_ticks(c, resolve_trigger(c, query.scope, query.trigger), query.limit))


async def trigger_history(db: Database, query: TicksQuery, *, keeps_state: bool) -> TriggerHistory:
    changes = await db.read(lambda c: trigger_changes(c, resolve_trigger(c, query.scope, query.trigger), query.limit))
    return {"keeps_state": keeps_state, "changes": changes}


def _trigger(row: tuple[Any, ...], overlap_by_queue: Mapping[str, str]) -> Trigger:
    task, name, active, spec, updated, fired, error, trigger_spec = row
    automation, schedule = TriggerAutomationSpec.FromString(bytes(spec)), None
    if automation.HasField("schedule"):
        try:
            schedule = stored_schedule(automation, from_micros(updated))
        except BadSchedule as bad:
            error = str(bad)
    return {
        "task": task,
        "name": name,
        "active": bool(active),
        "when": _describe(automation, schedule),
        "on_artifact": automation.HasField("artifact"),
        "scheduled": schedule is not None,
        "zone": str(zone_of(schedule)) if schedule else "UTC",
        "next": _upcoming(schedule) if schedule and active else [],
        "last": optional_time(fired),
        "error": error,
        "overlap": overlap_policy(TriggerSpec.FromString(bytes(trigger_spec)).run_spec, overlap_by_queue),
        "irregular": {},
        "recent": [],
    }


def _describe(automation: Any, schedule: Schedule | None) -> str:
    if isinstance(schedule, Cron):
        return f"{automation.schedule.cron.expression or automation.schedule.cron_expression} ({schedule.zone})"
    if isinstance(schedule, Every):
        return f"every {exact_span(int(schedule.seconds))}"
    return f"new version of {automation.artifact.artifact_name}" if automation.HasField("artifact") else "on demand"


def _upcoming(schedule: Schedule) -> list[dt.datetime]:
    times = [now()]
    while len(times) <= UPCOMING and (due := schedule.after(times[-1])):
        times.append(due)
    return times[1:]
