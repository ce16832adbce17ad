"""The times of a backfill: those of a trigger's schedule in a range, and which of them have already succeeded."""

from __future__ import annotations

import contextlib
import datetime as dt
from itertools import islice

from flyteidl2.task.common_pb2 import TriggerAutomationSpec
from flyteidl2.task.run_pb2 import RunSpec

from wingbeat.control.deployments.schedules import BadSchedule, Cron, Every, Schedule, stored_schedule, times_between
from wingbeat.control.deployments.triggers import KEY, Key, missing_trigger
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.database import Connection
from wingbeat.database.times import from_micros, to_micros

MAX_TIMES = 10_000
_TICK = dt.timedelta(microseconds=1)
_PAGE = 1000


def resolve_trigger(c: Connection, scope: tuple[str, str, str], name: str) -> Key:
    """`name` is TRIGGER or TASK/TRIGGER. Raises Missing, and InvalidRequest if several tasks have that trigger."""
    sql = (
        "SELECT task_name, name FROM triggers WHERE org = ? AND project = ? AND domain = ? AND deleted = 0 "
        "AND ? IN (name, task_name || '/' || name) ORDER BY task_name"
    )
    found = c.query(sql, (*scope, name))
    if not found:
        task, _, trigger = name[:200].rpartition("/")
        raise missing_trigger((*scope, task, trigger))
    if len(found) > 1:
        choices = ", ".join("/".join(each) for each in found[:10])
        raise InvalidRequest(f"{len(found)} tasks have a trigger {name!r}; name one of: {choices}")
    return (*scope, found[0][0], found[0][1])


def times_in_range(c: Connection, key: Key, start: str, end: str, now: dt.datetime) -> list[dt.datetime]:
    """From `start` to `end` inclusive, but not after `now`. Raises InvalidRequest."""
    schedule = _schedule(c, key)
    zone = schedule.zone if isinstance(schedule, Cron) else dt.UTC
    first = _parse("--from", start, zone, dt.time.min)
    last = _parse("--to", end, zone, dt.time.max) if end else now
    if first > last:
        raise InvalidRequest(f"the range starts at {start}, after its end ({end or 'now'}); correct one of them")
    if isinstance(schedule, Every) and first < schedule.start:  # A rate also has times before it was deployed.
        interval = dt.timedelta(seconds=schedule.seconds)
        schedule = Every(schedule.seconds, first + (schedule.start - first) % interval)
    times = list(islice(times_between(schedule, first - _TICK, min(last, now)), MAX_TIMES + 1))
    if not times:
        raise InvalidRequest(f"trigger {key[4]!r} has no past time from {start} to {end or 'now'}; widen the range")
    if len(times) > MAX_TIMES:
        raise InvalidRequest(
            f"trigger {key[4]!r} has more than {MAX_TIMES} times in this range, which is the limit of a backfill; "
            f"end it with --to {times[-2].isoformat()}"
        )
    return times


def succeeded_times(c: Connection, key: Key, first: dt.datetime) -> set[dt.datetime]:
    """The times of the schedule from `first` on that have succeeded. A rate's phase moves when its trigger is switched
    on or off, so each of its runs counts for the nearest time."""
    schedule = _schedule(c, key)
    if not isinstance(schedule, Every):
        return _succeeded_runs(c, key, first)
    interval = dt.timedelta(seconds=schedule.seconds)
    since = first - min(interval / 2, first - from_micros(0))
    return {first + (each - since) // interval * interval for each in _succeeded_runs(c, key, since)}


def _succeeded_runs(c: Connection, key: Key, since: dt.datetime) -> set[dt.datetime]:
    """The times for which a run of the trigger, or a rerun of one, has succeeded and is still stored."""
    sql = (
        "SELECT created_at, run, trigger_name, phase, run_spec FROM actions WHERE org = ? AND project = ? AND "
        "domain = ? AND task_name = ? AND parent = '' AND trigger_name IN (?, '') AND created_at >= ? "
        f"AND (created_at > ? OR run > ?) ORDER BY created_at, run LIMIT {_PAGE}"
    )
    lineage, succeeded, at, run = set[str](), set[dt.datetime](), to_micros(since), ""
    while rows := c.query(sql, (*key, at, at, run)):
        for _, name, trigger, phase, body in rows:
            spec = RunSpec.FromString(bytes(body))
            if trigger or spec.relation.related_to.name in lineage:
                lineage.add(name)
                if phase in wire.SUCCESS_PHASES:
                    succeeded.add(wire.from_timestamp(spec.run_start_time))
        at, run = rows[-1][:2]
    return succeeded


def _schedule(c: Connection, key: Key) -> Schedule:
    body, updated_at = c.query(f"SELECT automation, updated_at FROM triggers WHERE {KEY}", key)[0]
    automation = TriggerAutomationSpec.FromString(bytes(body))
    if not automation.HasField("schedule"):
        raise InvalidRequest(f"trigger {key[4]!r} has no schedule; only Cron and FixedRate triggers can be backfilled")
    try:
        return stored_schedule(automation, from_micros(updated_at))
    except BadSchedule as error:
        raise InvalidRequest(f"the schedule of trigger {key[4]!r} cannot be used: {error}") from None


def _parse(option: str, text: str, zone: dt.tzinfo, time_of_day: dt.time) -> dt.datetime:
    """A date means that day's `time_of_day`. Without an offset, the time is in `zone`."""
    with contextlib.suppress(ValueError, OverflowError):
        try:
            moment = dt.datetime.combine(dt.date.fromisoformat(text.strip()), time_of_day)
        except ValueError:
            moment = dt.datetime.fromisoformat(text.strip())
        if moment.year >= 1970:
            return moment.replace(tzinfo=moment.tzinfo or zone).astimezone(dt.UTC)
    raise InvalidRequest(f"{option} {text[:60]!r} is not a date since 1970; write 2026-01-31 or 2026-01-31T06:00")
