"""When a schedule is due: cron expressions as Flyte takes them (five fields, descriptors, a zone), and fixed rates.

Pure: a moment goes in, the next one comes out. When the clocks change, a daily schedule is still due once each day: a
time that is skipped is made up for right after the gap, one that comes twice counts the first time only.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import re
import zoneinfo
from collections.abc import Iterator
from typing import Any, Protocol

import msgspec
from cronsim import CronSim, CronSimError
from flyteidl2.task.common_pb2 import FixedRateUnit

_DESCRIPTORS = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_FORMAT = "five fields: minute, hour, day of the month, month, day of the week, for example '0 9 * * 1-5'"
_PART = re.compile(r"(\d+(?:\.\d+)?)(ms|us|µs|ns|h|m|s)")
_SECONDS = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 1e-3, "us": 1e-6, "µs": 1e-6, "ns": 1e-9}
_UNITS = {
    FixedRateUnit.FIXED_RATE_UNIT_MINUTE: 60,
    FixedRateUnit.FIXED_RATE_UNIT_HOUR: 3600,
    FixedRateUnit.FIXED_RATE_UNIT_DAY: 86400,
}


class BadSchedule(Exception):
    """It can never be due; the message says why, and what would be right."""


class SecondsField(BadSchedule):
    """An expression with six fields. Triggers that were stored with one keep running on `schedule`."""

    def __init__(self, message: str, schedule: Schedule) -> None:
        super().__init__(message)
        self.schedule = schedule


class Schedule(Protocol):
    def after(self, moment: dt.datetime) -> dt.datetime | None:
        """The first time after `moment` that it is due, in UTC; None when there is none."""


class Cron(msgspec.Struct, frozen=True):
    expression: str
    """Five fields."""
    zone: zoneinfo.ZoneInfo

    def after(self, moment: dt.datetime) -> dt.datetime | None:
        # During a repeated hour, cronsim also yields the times of its first occurrence, which are past.
        times = (due.astimezone(dt.UTC) for due in CronSim(self.expression, moment.astimezone(self.zone)))
        return next((due for due in times if due > moment), None)


class Every(msgspec.Struct, frozen=True):
    """A fixed rate. It keeps step with `start`, whenever it is asked."""

    seconds: int
    start: dt.datetime

    def after(self, moment: dt.datetime) -> dt.datetime | None:
        if moment < self.start:
            return self.start
        steps = int((moment - self.start).total_seconds() // self.seconds) + 1
        try:
            return self.start + dt.timedelta(seconds=steps * self.seconds)
        except OverflowError:
            return None


def times_between(schedule: Schedule, start: dt.datetime, end: dt.datetime) -> Iterator[dt.datetime]:
    """After `start`, up to `end`."""
    due = schedule.after(start)
    while due is not None and due <= end:
        yield due
        due = schedule.after(due)


@contextlib.contextmanager
def _within_calendar() -> Iterator[None]:
    try:
        yield
    except (ValueError, OverflowError):
        raise BadSchedule(
            "its first time is not within the years 1 to 9999; check the start and the interval"
        ) from None


def stored_schedule(automation: Any, since: dt.datetime) -> Schedule:
    """`schedule_of` for a deployed trigger, which an earlier release may have accepted with six fields."""
    try:
        return schedule_of(automation, since)
    except SecondsField as old:
        return old.schedule


def schedule_of(automation: Any, since: dt.datetime) -> Schedule:
    """The schedule of a TriggerAutomationSpec. A rate without a start time counts from `since`, when the trigger was
    switched on. Raises BadSchedule."""
    schedule = automation.schedule
    kind = schedule.WhichOneof("expression")
    if kind == "rate":
        rate = schedule.rate
        if rate.unit not in _UNITS:
            raise BadSchedule("the rate has no unit; use minutes, hours or days")
        if not rate.value:
            raise BadSchedule("the rate must be 1 or more, not 0")
        with _within_calendar():
            start = rate.start_time.ToDatetime(dt.UTC) if rate.HasField("start_time") else None
            seconds = rate.value * _UNITS[rate.unit]
            return Every(seconds, start or since + dt.timedelta(seconds=seconds))
    if kind == "cron":
        return parse_cron(schedule.cron.expression, schedule.cron.timezone, since)
    if kind == "cron_expression":
        return parse_cron(schedule.cron_expression, "", since)
    raise BadSchedule("the schedule has neither a cron expression nor a rate")


def parse_cron(expression: str, timezone: str, since: dt.datetime) -> Schedule:
    """`expression` may begin with its zone (`CRON_TZ=Europe/Paris 0 9 * * *`), which goes before `timezone`."""
    text = expression.strip()
    if match := re.match(r"(?:CRON_)?TZ=(\S*)\s+", text):
        timezone, text = match[1], text[match.end() :]
    try:
        zone = zoneinfo.ZoneInfo(timezone or "UTC")
    except (zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):
        raise BadSchedule(f"unknown time zone {timezone!r}; use a name such as Europe/Berlin") from None
    if text.startswith("@every "):
        with _within_calendar():
            seconds = _duration(text.removeprefix("@every ").strip())
            return Every(seconds, since.replace(microsecond=0) + dt.timedelta(seconds=seconds))
    text = _DESCRIPTORS.get(text.lower(), text).replace("?", "*")
    fields = text.split()
    if len(fields) == 5:
        text = _to_cronsim(*fields)
    try:
        CronSim(text, dt.datetime(2026, 1, 1, tzinfo=dt.UTC))
    except CronSimError as error:
        raise BadSchedule(f"{expression!r} is not a valid cron expression ({error}); use {_FORMAT}") from None
    if len(fields) != 5:
        raise SecondsField(f"{expression!r} has six fields; use {_FORMAT}", Cron(text, zone))
    return Cron(text, zone)


def _to_cronsim(minute: str, hour: str, day: str, month: str, weekday: str) -> str:
    """Rewrite the fields that cronsim, which follows Debian's cron, reads differently from Flyte."""
    # `1/2` runs up to Saturday in Flyte. cronsim would go on to 7, a second Sunday.
    weekday = ",".join(re.sub(r"^(0*[0-6]|[A-Za-z]{3})/", r"\1-6/", term) for term in weekday.split(","))
    return " ".join((minute, hour, _day_field(day, "1-31"), month, _day_field(weekday, "0-6")))


def _day_field(field: str, full_range: str) -> str:
    """Either day field may match, unless one is unrestricted. For Flyte that is a field with a `*` term whose step is
    1; for cronsim, one that starts with `*`."""
    if any(re.fullmatch(r"\*(/0*1)?", term) for term in field.split(",")):
        return field if field.startswith("*") else f"*,{field}"
    return field.replace("*/", f"{full_range}/")


def _duration(text: str) -> int:
    parts = _PART.findall(text)
    if not parts or "".join(number + unit for number, unit in parts) != text:
        raise BadSchedule(f"{text!r} is not a duration; use a form such as 1h30m")
    return max(int(round(sum(float(number) * _SECONDS[unit] for number, unit in parts), 6)), 1)
