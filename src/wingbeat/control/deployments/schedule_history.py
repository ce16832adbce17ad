"""The times of a trigger, through its changes of schedule and state.

While it was active, they are those of the schedule that it had then. For every other period, including the one before
its first deployment, they are those of its current schedule, which is what a backfill of a range starts.
"""

from __future__ import annotations

import contextlib
import datetime as dt
from bisect import bisect_right
from collections.abc import Iterator

from flyteidl2.task.common_pb2 import TriggerAutomationSpec
from flyteidl2.trigger.trigger_definition_pb2 import TriggerDetails

from wingbeat.control.deployments.schedules import BadSchedule, Cron, Every, Schedule, stored_schedule, times_between
from wingbeat.control.deployments.triggers import KEY, Key
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.database import Connection
from wingbeat.database.times import from_micros

MICROSECOND = dt.timedelta(microseconds=1)


def current_schedule(c: Connection, key: Key) -> Schedule:
    """Raises InvalidRequest."""
    body, updated_at = c.query(f"SELECT automation, updated_at FROM triggers WHERE {KEY}", key)[0]
    automation = TriggerAutomationSpec.FromString(bytes(body))
    if not automation.HasField("schedule"):
        raise InvalidRequest(f"trigger {key[4]!r} has no schedule; only Cron and FixedRate triggers can be backfilled")
    try:
        return stored_schedule(automation, from_micros(updated_at))
    except BadSchedule as error:
        raise InvalidRequest(f"the schedule of trigger {key[4]!r} cannot be used: {error}") from None


def zone_of(schedule: Schedule) -> dt.tzinfo:
    return schedule.zone if isinstance(schedule, Cron) else dt.UTC


def zone_name(c: Connection, key: Key) -> str:
    """The zone in which a trigger's times are typed and shown. UTC for one without a schedule."""
    try:
        return str(zone_of(current_schedule(c, key)))
    except (InvalidRequest, IndexError):  # The latter for a trigger that no longer exists.
        return "UTC"


def backfill_times(schedule: Schedule, first: dt.datetime, last: dt.datetime) -> Iterator[dt.datetime]:
    """From `first` to `last` inclusive. A rate also has times before its start."""
    if isinstance(schedule, Every) and first < schedule.start:
        interval = dt.timedelta(seconds=schedule.seconds)
        schedule = Every(schedule.seconds, first + (schedule.start - first) % interval)
    return times_between(schedule, first - MICROSECOND, last)


class ScheduleHistory:
    def __init__(self, c: Connection, key: Key) -> None:
        """Raises InvalidRequest if the trigger has no schedule now."""
        self.current = current_schedule(c, key)
        self._changes: list[dt.datetime] = []
        self._active: list[Schedule | None] = [None]
        """Before the first change, and after each."""
        sql = f"SELECT created_at, details FROM trigger_revisions WHERE {KEY} ORDER BY revision"
        for created_at, body in c.query(sql, key):
            at, schedule = from_micros(created_at), _active_schedule(TriggerDetails.FromString(bytes(body)))
            while self._changes and self._changes[-1] > at:  # The system clock was set back.
                del self._changes[-1], self._active[-1]
            if schedule != self._active[-1]:
                self._changes.append(at)
                self._active.append(schedule)

    def was_active(self, at: dt.datetime) -> bool:
        return self._active[bisect_right(self._changes, at)] is not None

    def times(self, start: dt.datetime, end: dt.datetime) -> Iterator[dt.datetime]:
        """From `start` up to, but without, `end`."""
        while start < end:
            period = bisect_right(self._changes, start)
            stop = min([end, *self._changes[period : period + 1]])
            if (schedule := self._active[period]) is None:
                yield from backfill_times(self.current, start, stop - MICROSECOND)
            else:
                yield from times_between(schedule, start - MICROSECOND, stop - MICROSECOND)
            start = stop


def _active_schedule(revision: TriggerDetails) -> Schedule | None:
    if revision.spec.active:
        with contextlib.suppress(BadSchedule):
            return stored_schedule(revision.automation_spec, revision.status.updated_at.ToDatetime(dt.UTC))
    return None
