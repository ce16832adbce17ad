"""The triggers of a project, with their next fire times."""

from __future__ import annotations

import datetime as dt
from typing import Any, TypedDict

from flyteidl2.task.common_pb2 import TriggerAutomationSpec

from wingbeat.control.deployments.schedules import BadSchedule, Cron, Every, Schedule, SecondsField, schedule_of
from wingbeat.control.rpc.clock import now
from wingbeat.database import Database
from wingbeat.database.times import from_micros, optional_time
from wingbeat.server.console.query import TriggersQuery

UPCOMING = 3
_SELECT = (
    "SELECT task_name, name, active, automation, updated_at, triggered_at, trouble FROM triggers "
    "WHERE org = ? AND project = ? AND domain = ? AND deleted = 0 ORDER BY task_name, name"
)


class Trigger(TypedDict):
    task: str
    name: str
    active: bool
    when: str
    on_artifact: bool
    next: list[dt.datetime]
    last: dt.datetime | None
    error: str


async def triggers(db: Database, query: TriggersQuery) -> list[Trigger]:
    found = await db.read(lambda c: c.query(_SELECT, query.scope))
    return [_trigger(*row) for row in found if query.task in ("", row[0])]


def _trigger(task: str, name: str, active: int, spec: bytes, updated: int, fired: int, error: str) -> Trigger:
    automation, schedule = TriggerAutomationSpec.FromString(bytes(spec)), None
    if automation.HasField("schedule"):
        try:
            schedule = schedule_of(automation, from_micros(updated))
        except SecondsField as old:
            schedule = old.schedule
        except BadSchedule as bad:
            error = str(bad)
    return {
        "task": task,
        "name": name,
        "active": bool(active),
        "when": _describe(automation, schedule),
        "on_artifact": automation.HasField("artifact"),
        "next": _upcoming(schedule) if schedule and active else [],
        "last": optional_time(fired),
        "error": error,
    }


def _describe(automation: Any, schedule: Schedule | None) -> str:
    if isinstance(schedule, Cron):
        return f"{automation.schedule.cron.expression or automation.schedule.cron_expression} ({schedule.zone})"
    if isinstance(schedule, Every):
        return f"every {_interval(schedule.seconds)}"
    return f"new version of {automation.artifact.artifact_name}" if automation.HasField("artifact") else "on demand"


def _interval(seconds: float) -> str:
    """In the largest unit that is exact."""
    unit, size = next(each for each in (("d", 86400), ("h", 3600), ("min", 60), ("s", 1)) if not int(seconds) % each[1])
    return f"{int(seconds) // size} {unit}"


def _upcoming(schedule: Schedule) -> list[dt.datetime]:
    times = [now()]
    while len(times) <= UPCOMING and (due := schedule.after(times[-1])):
        times.append(due)
    return times[1:]
