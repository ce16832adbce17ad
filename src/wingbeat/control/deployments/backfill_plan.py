"""The times of a backfill: those of a trigger's schedule in a range or chosen ones, and which have succeeded."""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import Collection
from itertools import islice

from wingbeat.control.deployments.schedule_history import (
    MICROSECOND,
    ScheduleHistory,
    backfill_times,
    current_schedule,
    zone_of,
)
from wingbeat.control.deployments.schedules import Every
from wingbeat.control.deployments.time_results import ScheduledTime, TimeResults, runs_due
from wingbeat.control.deployments.triggers import Key, missing_trigger
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.database import Connection
from wingbeat.database.times import from_micros

MAX_TIMES = 10_000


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
    schedule = current_schedule(c, key)
    first = parse_time("the start", start, zone_of(schedule), dt.time.min)
    last = parse_time("the end", end, zone_of(schedule), dt.time.max) if end else now
    if first > last:
        raise InvalidRequest(f"the range starts at {start}, after its end ({end or 'now'}); correct one of them")
    times = list(islice(backfill_times(schedule, first, min(last, now)), MAX_TIMES + 1))
    if not times:
        raise InvalidRequest(f"trigger {key[4]!r} has no past time from {start} to {end or 'now'}; widen the range")
    if len(times) > MAX_TIMES:
        raise InvalidRequest(
            f"trigger {key[4]!r} has more than {MAX_TIMES} times in this range, which is the limit of a backfill; "
            f"end it at {times[-2].isoformat()}"
        )
    return times


def chosen_times(c: Connection, key: Key, chosen: Collection[dt.datetime], now: dt.datetime) -> list[ScheduledTime]:
    """Oldest first. Raises InvalidRequest unless each is a past time of the trigger."""
    history = ScheduleHistory(c, key)
    for due in chosen:
        if not from_micros(0) <= due <= now:
            raise InvalidRequest(f"{due.isoformat()} is not a time between 1970 and now")
    times = sorted({due.astimezone(dt.UTC) for due in chosen})
    results = TimeResults(c, key, history, times[0], times[-1] + MICROSECOND)
    for due in sorted(set(times) - results.times_with_runs()):
        if due not in history.times(due, due + MICROSECOND):
            raise InvalidRequest(f"{due.isoformat()} is not a time of trigger {key[4]!r}; was its schedule changed?")
    return [results.of(due, now) for due in times]


def succeeded_times(c: Connection, key: Key, first: dt.datetime, last: dt.datetime) -> set[dt.datetime]:
    """The times of the schedule from `first` to `last` that have succeeded. A rate's phase moves when its trigger is
    switched on or off, so each of its runs counts for the nearest time."""
    schedule = current_schedule(c, key)
    interval = dt.timedelta(seconds=schedule.seconds) if isinstance(schedule, Every) else MICROSECOND
    since = first - min(interval / 2, first - from_micros(0))
    runs = runs_due(c, key, since, since + (last - first) + interval)
    return {first + (due - since) // interval * interval for due, run in runs if run.result == "succeeded"}


def parse_time(label: str, text: str, zone: dt.tzinfo, time_of_day: dt.time) -> dt.datetime:
    """A date means that day's `time_of_day`. Without an offset, the time is in `zone`."""
    with contextlib.suppress(ValueError, OverflowError):
        try:
            moment = dt.datetime.combine(dt.date.fromisoformat(text.strip()), time_of_day)
        except ValueError:
            moment = dt.datetime.fromisoformat(text.strip())
        if moment.year >= 1970:
            return moment.replace(tzinfo=moment.tzinfo or zone).astimezone(dt.UTC)
    raise InvalidRequest(f"{label} {text[:60]!r} is not a date since 1970; write 2026-01-31 or 2026-01-31T06:00")
