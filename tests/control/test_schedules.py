"""When schedules are due: against reference values (tests/vectors/cron.json), and the rules for missed times."""

from __future__ import annotations

import datetime as dt
import itertools
import json
import pathlib

import pytest
from flyteidl2.task.common_pb2 import TriggerAutomationSpec

from wingbeat.control.deployments.scheduler import due_times, run_name
from wingbeat.control.deployments.schedules import BadSchedule, parse_cron, schedule_of

ITEMS = json.loads((pathlib.Path(__file__).parents[1] / "vectors" / "cron.json").read_text())["items"]
CLOCK_CHANGES = {
    "skipped hour in spring",
    "doubled hour in autumn",
    "New York spring, 02:00",
    "New York autumn, 01:30",
    "half-hour change, spring",
    "change at midnight, 00:30",
    "Sao Paulo midnight change 2018",
    "day that did not exist",
}
"""Where the reference skips a day or fires twice, and ours fires once a day."""


def at(text: str) -> dt.datetime:
    return dt.datetime.fromisoformat(text).replace(tzinfo=dt.UTC)


def times(schedule, moment, count):
    for _ in range(count):
        moment = schedule.after(moment)
        if moment is None:
            return
        yield moment


@pytest.mark.parametrize("item", [i for i in ITEMS if i["note"] not in CLOCK_CHANGES], ids=lambda i: i["note"])
def test_cron_expressions_are_due_when_the_reference_says(item):
    moment = dt.datetime.fromisoformat(item["from"])
    if item["error"]:
        with pytest.raises(BadSchedule):
            parse_cron(item["expression"], item["timezone"], moment)
        return
    wanted = [dt.datetime.fromisoformat(text) for text in item.get("next") or []]
    schedule = parse_cron(item["expression"], item["timezone"], moment)
    assert list(times(schedule, moment, len(wanted) or 1)) == wanted


@pytest.mark.parametrize("item", [i for i in ITEMS if i["note"] in CLOCK_CHANGES], ids=lambda i: i["note"])
def test_a_daily_schedule_is_due_once_each_day_when_the_clocks_change(item):
    moment = dt.datetime.fromisoformat(item["from"])
    schedule = parse_cron(item["expression"], item["timezone"], moment)
    found = list(times(schedule, moment, 6))
    gaps = [later - earlier for earlier, later in itertools.pairwise(found)]
    assert len({due.date() for due in found}) >= 5
    assert all(dt.timedelta(hours=11) < gap < dt.timedelta(hours=26) for gap in gaps)


@pytest.mark.parametrize(
    ("expression", "zone", "words"),
    [
        ("0 25 * * *", "", "five fields"),
        ("0 9 * * * *", "", "five fields"),
        ("TZ=UTC 0 0 9 ? * MON", "", "five fields"),
        ("every day", "", "five fields"),
        ("0 9 * * *", "Mars/Olympus", "unknown time zone 'Mars/Olympus'"),
        ("0 9 * * *", "../../etc/passwd", "unknown time zone"),
        ("@every soon", "", "not a duration"),
    ],
)
def test_a_schedule_that_cannot_be_says_what_would_be_right(expression, zone, words):
    with pytest.raises(BadSchedule, match=words):
        parse_cron(expression, zone, at("2026-01-01T00:00"))


def test_a_rate_keeps_step_with_its_start_whenever_it_is_asked():
    automation = TriggerAutomationSpec()
    automation.schedule.rate.value, automation.schedule.rate.unit = 2, 2
    automation.schedule.rate.start_time.FromDatetime(dt.datetime(2026, 1, 1, 0, 30))
    schedule = schedule_of(automation, at("2026-01-05T00:00"))
    assert schedule.after(at("2025-12-31T00:00")) == at("2026-01-01T00:30")
    assert schedule.after(at("2026-01-01T00:30")) == at("2026-01-01T02:30")
    assert schedule.after(at("2026-03-01T11:11")) == at("2026-03-01T12:30")


EVERY_MINUTE = parse_cron("* * * * *", "", at("2020-01-01T00:00"))


@pytest.mark.parametrize(
    "schedule",
    [
        {"rate": {"value": 1, "unit": "FIXED_RATE_UNIT_DAY", "start_time": {"seconds": 2**63 - 1}}},
        {"rate": {"value": 1, "unit": "FIXED_RATE_UNIT_DAY", "start_time": {"nanos": -1}}},
        {"rate": {"value": 2**32 - 1, "unit": "FIXED_RATE_UNIT_DAY"}},
        {"cron_expression": "@every 99999999999h"},
        {"cron": {"expression": f"@every {'9' * 400}h"}},
    ],
)
def test_a_schedule_outside_the_calendar_is_refused(schedule):
    with pytest.raises(BadSchedule, match="years 1 to 9999"):
        schedule_of(TriggerAutomationSpec(schedule=schedule), at("2026-01-01T00:00:00Z"))


def test_a_rate_whose_next_time_is_after_the_year_9999_is_never_due_again():
    rate = {"value": 2**32 - 1, "unit": "FIXED_RATE_UNIT_DAY", "start_time": {"seconds": 1}}
    now = at("2026-01-01T00:00:00Z")
    assert schedule_of(TriggerAutomationSpec(schedule={"rate": rate}), now).after(now) is None


def test_what_is_due_now_is_started_once():
    assert due_times(EVERY_MINUTE, at("2026-01-01T10:00"), at("2026-01-01T10:00:59"), 1) == []
    assert due_times(EVERY_MINUTE, at("2026-01-01T10:00"), at("2026-01-01T10:01"), 1) == [at("2026-01-01T10:01")]


@pytest.mark.parametrize(
    ("catch_up", "missed"), [(0, []), (1, ["09:59"]), (3, ["09:57", "09:58", "09:59"]), (90, None)]
)
def test_years_without_a_server_are_made_up_for_by_the_newest_few(catch_up, missed):
    due = due_times(EVERY_MINUTE, at("2020-01-01T00:00"), at("2026-01-01T10:00:30"), catch_up)
    assert due[-1] == at("2026-01-01T10:00")
    assert len(due) == catch_up + 1
    if missed is not None:
        assert due[:-1] == [at(f"2026-01-01T{time}") for time in missed]


def test_one_cause_of_one_trigger_has_one_run_name():
    key = ("local", "default", "development", "env.main", "hourly")
    ten = "2026-01-01T10:00"
    assert run_name(key, ten) == run_name(key, ten)
    others = {run_name((*key[:4], "daily"), ten), run_name(key, "2026-01-01T11:00")}
    assert len({*others, run_name(key, ten)}) == 3
    assert all(len(name) <= 30 and name[0].isalpha() for name in others)


@pytest.mark.parametrize(
    "expression", ["30 2 * * *", "45 1 * * *", "0,30 0-3,23 * * *", "*/20 * * * *", "*/20 2 * * *"]
)
@pytest.mark.parametrize(
    ("zone", "change"),
    [
        ("Europe/Berlin", "2026-10-25T01:00"),
        ("Europe/Berlin", "2026-03-29T01:00"),
        ("America/New_York", "2026-11-01T06:00"),
        ("America/Havana", "2026-11-01T05:00"),
        ("America/Santiago", "2026-04-05T03:00"),
        ("Australia/Lord_Howe", "2026-04-04T15:00"),
        ("Antarctica/Troll", "2026-10-25T01:00"),
    ],
)
def test_the_next_time_is_in_the_future_while_the_clocks_change(expression, zone, change):
    schedule = parse_cron(expression, zone, at(change))
    for minutes in range(-130, 130, 5):
        moment = at(change) + dt.timedelta(minutes=minutes)
        assert moment < schedule.after(moment) < moment + dt.timedelta(days=2)


@pytest.mark.parametrize(
    ("expression", "days"),
    [
        ("0 6 */10 * 1", [4, 11, 18, 21]),
        ("0 6 ?/10 * MON", [4, 11, 18, 21]),
        ("0 6 4 * */3", [2, 3, 4, 6]),
        ("0 6 */10 * *", [11, 21, 31]),
        ("0 6 */1 * 1", [4, 11, 18, 25]),
        ("0 6 5,* * 1", [4, 11, 18, 25]),
        ("0 6 * * 1/2", [4, 6, 8, 11]),
        ("0 6 * * thu/3", [7, 14, 21]),
    ],
)
def test_day_fields_mean_what_they_do_in_flyte(expression, days):
    start = at("2027-01-01T12:00")
    found = times(parse_cron(expression, "", start), start, len(days))
    assert [due.date() for due in found] == [dt.date(2027, 1, day) for day in days]


def test_a_fractional_duration_loses_no_second():
    assert parse_cron("@every 4.1m", "", at("2027-01-01T12:00")).seconds == 246
