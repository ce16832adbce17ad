"""The grid of a trigger's times, and backfills of times that were chosen in it."""

import datetime as dt

import msgspec
import pytest
from flyteidl2.common.identifier_pb2 import RunIdentifier, TriggerName
from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.core.types_pb2 import SimpleType
from flyteidl2.task.common_pb2 import Inputs
from flyteidl2.task.run_pb2 import RunSpec
from flyteidl2.task.task_definition_pb2 import TaskIdentifier, TaskTrigger
from flyteidl2.task.task_service_pb2 import DeployTaskRequest
from flyteidl2.workflow.run_service_pb2 import CreateRunRequest

from wingbeat.cli.tables import zoned_time
from wingbeat.control.data.inputs import KICKOFF_KEY
from wingbeat.control.deployments import time_results, triggers
from wingbeat.control.deployments.backfills import BackfillRequest
from wingbeat.control.rpc.errors import ControlError
from wingbeat.control.rpc.identity import process_user
from wingbeat.database import Records
from wingbeat.database.times import to_micros
from wingbeat.resources import RunId
from wingbeat.server.api.failures import Failures
from wingbeat.server.api.overview import overview
from wingbeat.server.api.query import OverviewQuery, RunsQuery, ScheduleQuery, TriggersQuery
from wingbeat.server.api.runs import runs
from wingbeat.server.api.schedule_grid import schedule_grid
from wingbeat.server.api.triggers import triggers as list_triggers

from .test_ticks import Rig
from .test_ticks import database_at as database_at

SCOPE = {"project": "default", "domain": "development"}
TASK = TaskIdentifier(**SCOPE, name="env.main", version="v1")


def utc(text):
    return dt.datetime.fromisoformat(text).replace(tzinfo=dt.UTC)


def march(*days):
    return tuple(utc(f"2025-03-{day:02}T06:00") for day in days)


class Calendar(Rig):
    async def schedule(self, at, expression="0 6 * * *", *, active=True, overlap="allow", zone=""):
        self.time = utc(at)
        trigger = TaskTrigger(name="minutely")
        trigger.spec.active, trigger.automation_spec.schedule.cron.expression = active, expression
        trigger.automation_spec.schedule.cron.timezone = zone
        trigger.spec.run_spec.annotations.values["wingbeat.dev/overlap"] = overlap
        trigger.spec.inputs.CopyFrom(self.make.inputs(n=8))
        request = DeployTaskRequest(task_id=TASK, spec=self.make.task_spec(), triggers=[trigger])
        await self.plane.tasks.deploy_task(request)

    async def fire(self, at, end=None):
        self.time = utc(at)
        await self.scheduler.fire()
        run = (await self.runs())[-1][0]
        if end:
            await end(run)
        return run

    async def grid(self, **query):
        query = ScheduleQuery(**{**SCOPE, "trigger": "minutely", **query})
        return await self.plane.db.read(lambda c: schedule_grid(c, query, self.time))

    async def times(self, day, **query):
        """Those whose local time starts with `day`."""
        rows = (await self.grid(**query))["rows"]
        return [each for row in rows for each in row["times"] if each.due.isoformat().startswith(day)]

    async def results(self, day="2025-03-0", **query):
        return [each.result for each in await self.times(day, **query)]

    async def choose(self, times, **fields):
        return await self.backfill("", "", times=tuple(times), **fields)


@pytest.fixture
async def rig(plane, make, monkeypatch):
    await plane.control.scheduler.close()
    await plane.control.backfiller.close()
    rig = Calendar(plane, make)
    monkeypatch.setattr(triggers, "now_micros", lambda: to_micros(rig.time))
    return rig


async def test_each_time_has_the_result_of_its_run_or_tick(rig):
    await rig.schedule("2025-03-01T12:00", overlap="skip")
    await rig.fire("2025-03-02T06:00", rig.plane.succeeds)
    failed = await rig.fire("2025-03-03T06:00", rig.plane.fails)
    await rig.fire("2025-03-06T09:00")
    await rig.fire("2025-03-07T06:00")
    times = await rig.times("2025-03-0")
    assert [each.result for each in times] == [
        *("inactive", "succeeded", "failed", "missed", "missed", "queued", "skipped", "upcoming", "upcoming")
    ]
    assert times[2].runs[0].run == failed and "3:00:00 after" in times[5].detail and "skip" in times[6].detail


async def test_backfills_triggers_and_runs_name_the_zone_in_which_times_are_typed(rig):
    await rig.schedule("2025-03-09T12:00", "30 2 * * *", zone="Asia/Tokyo")
    planned = await rig.backfill("2025-03-02", "2025-03-02", dry_run=True)
    shown = zoned_time(planned.first.isoformat(), planned.zone)
    assert shown == "2025-03-02 02:30:00+09:00"
    started = await rig.backfill(shown, shown)
    assert (started.first, started.zone) == (planned.first, "Asia/Tokyo")
    await rig.settle(started)
    (run,) = (await runs(rig.plane.db, RunsQuery(**SCOPE)))["runs"]
    (trigger,) = await list_triggers(rig.plane.db, TriggersQuery(**SCOPE))
    assert (run["scheduled"], run["zone"], trigger["zone"]) == (planned.first, "Asia/Tokyo", "Asia/Tokyo")


async def test_a_selection_with_gaps_starts_the_runs_that_its_plan_counted(rig):
    await rig.schedule("2025-03-01T12:00")
    await rig.fire("2025-03-02T06:00", rig.plane.fails)
    await rig.fire("2025-03-03T06:00", rig.plane.succeeds)
    await rig.fire("2025-03-06T06:00", rig.plane.succeeds)
    chosen = march(4, 2, 3, 2)
    assert (await rig.choose(chosen, dry_run=True)).counts == {"pending": 3}
    assert (await rig.choose(chosen, dry_run=True, skip_succeeded=True)).counts == {"pending": 2, "skipped": 1}
    before = len(await rig.runs())
    backfill = await rig.choose(march(1, 2, 4), concurrency=3)
    assert (await rig.results())[:4] == ["queued", "queued", "succeeded", "queued"]
    assert (await rig.choose(march(1, 2, 4), concurrency=3)).id == backfill.id
    with pytest.raises(ControlError, match="already has the unfinished backfill"):
        await rig.choose(march(1, 3, 4))
    await rig.settle(backfill)
    started = (await rig.runs())[before:]
    for run, _ in started:
        await rig.plane.succeeds(run)
    listed = {each["run"]: each["scheduled"] for each in (await runs(rig.plane.db, RunsQuery(**SCOPE)))["runs"]}
    assert tuple(listed[run] for run, _ in started) == march(1, 2, 4)
    (second,) = await rig.times("2025-03-02")
    assert [(each.result, each.backfill) for each in second.runs] == [("failed", ""), ("succeeded", backfill.id)]
    assert second.result == "succeeded"


async def test_a_pruned_run_leaves_no_result_unless_its_backfill_is_kept(rig):
    await rig.schedule("2025-03-01T12:00")
    await rig.fire("2025-03-03T06:00", rig.plane.succeeds)
    await rig.fire("2025-03-06T06:00", rig.plane.succeeds)
    backfill = await rig.choose(march(4))
    await rig.settle(backfill)
    await rig.plane.succeeds((await rig.runs())[-1][0])
    await rig.settle(backfill)
    await rig.sql("DELETE FROM actions")
    assert (await rig.results())[2:4] == ["unknown", "succeeded"]
    assert [each.run for each in (await rig.times("2025-03-04"))[0].runs] == [""]


async def test_a_rerun_counts_for_its_time_and_a_run_by_hand_for_none(rig, monkeypatch):
    monkeypatch.setattr(time_results, "_PAGE", 1)
    await rig.schedule("2025-03-30T12:00")
    failed = await rig.fire("2025-03-31T06:00", rig.plane.fails)
    await rig.fire("2025-04-01T06:00")
    spec = RunSpec(relation={"related_to": RunIdentifier(**SCOPE, name=failed)}, run_start_time=march(31)[0])
    again = {"task_id": TASK, "run_spec": spec, "inputs": rig.make.inputs(n=8)}
    by_hand = {"trigger_name": TriggerName(**SCOPE, task_name="env.main", name="minutely")}
    for name, fields in {"again": again, "by-hand": by_hand}.items():
        await rig.plane.runs.create_run(CreateRunRequest(run_id=RunIdentifier(**SCOPE, name=name), **fields))
        await rig.plane.succeeds(name)
    await rig.settle(await rig.choose(march(30)))
    assert await rig.results("2025-03-3", until="2025-03-31") == ["queued", "succeeded"]
    assert (await rig.times("2025-03-30", until="2025-03-31"))[0].runs[0].run
    assert (await runs(rig.plane.db, RunsQuery(**SCOPE, search="by-hand")))["runs"][0]["scheduled"] is None


async def test_a_rerun_counts_only_while_its_input_is_the_scheduled_time(rig):
    def inputs(day=None):
        if day is None:
            return Inputs(context=[{"key": KICKOFF_KEY, "value": "day"}])
        return Inputs(literals=[{"name": "day", "value": {"scalar": {"primitive": {"datetime": march(day)[0]}}}}])

    async def rerun(name, earlier, day):
        record = await Records(rig.plane.db).get(RunId("local", *SCOPE.values(), earlier).action("a0"))
        run_spec = RunSpec.FromString(record.run_spec)
        run_spec.relation.related_to.name = earlier
        run_spec.relation.relation_type = RelationType.RELATION_TYPE_RERUN
        fields = {"task_id": TASK, "run_spec": run_spec, "inputs": inputs(day)}
        await rig.plane.runs.create_run(CreateRunRequest(run_id=RunIdentifier(**SCOPE, name=name), **fields))
        await rig.plane.succeeds(name)

    async def runs_of_the_time():
        (time,) = await rig.times("2025-03-24")
        return time.result, [each.run for each in time.runs]

    spec = rig.make.task_spec()
    del spec.task_template.interface.inputs.variables[:]
    spec.task_template.interface.inputs.variables.add(key="day").value.type.simple = SimpleType.DATETIME
    trigger = TaskTrigger(name="minutely", spec={"active": True, "inputs": inputs()})
    trigger.automation_spec.schedule.cron.expression = "0 6 * * *"
    rig.time = utc("2025-03-23T12:00")
    await rig.plane.tasks.deploy_task(DeployTaskRequest(task_id=TASK, spec=spec, triggers=[trigger]))
    failed = await rig.fire("2025-03-24T06:00", rig.plane.fails)
    await rerun("moved", failed, day=1)
    await rerun("moved-again", "moved", day=1)
    assert await runs_of_the_time() == ("failed", [failed])
    assert (await rig.choose(march(24), dry_run=True, skip_succeeded=True)).counts == {"pending": 1}
    assert (await overview(rig.plane.db, Failures(), None, None, OverviewQuery(unrecovered=True)))["failures"][
        "total"
    ] == 1
    await rerun("moved-back", "moved-again", day=24)
    await rerun("untouched", failed, day=None)
    assert await runs_of_the_time() == ("succeeded", [failed, "moved-back", "untouched"])


async def test_past_times_are_those_of_the_schedule_that_was_active_then(rig):
    await rig.schedule("2025-03-01T12:00")
    await rig.fire("2025-03-02T06:00", rig.plane.fails)
    await rig.schedule("2025-03-02T12:00", active=False)
    await rig.schedule("2025-03-03T12:00", "30 7 * * *")
    await rig.fire("2025-03-04T07:30", rig.plane.succeeds)
    await rig.schedule("2025-03-04T12:00", "30 7 * * *", active=False)
    rig.time = utc("2025-03-05T12:00")
    assert [(f"{each.due:%d %H:%M}", each.result) for each in await rig.times("2025-03")] == [
        *(("01 07:30", "inactive"), ("02 06:00", "failed"), ("03 07:30", "inactive")),
        *(("04 07:30", "succeeded"), ("05 07:30", "inactive")),
    ]
    assert (await rig.choose(march(2), dry_run=True)).counts == {"pending": 1}
    await rig.backfill("2025-03-02", "2025-03-02")
    assert await rig.results("2025-03-02") == ["failed", "queued"]


async def test_a_rate_keeps_its_past_times_when_its_phase_moves(rig):
    await rig.schedule("2025-03-01T00:10", "@every 6h")
    await rig.fire("2025-03-01T06:10", rig.plane.fails)
    await rig.schedule("2025-03-01T07:00", "@every 6h", active=False)
    await rig.schedule("2025-03-01T14:45", "@every 6h")
    times = [(f"{each.due:%H:%M}", each.result) for each in await rig.times("2025-03-01")]
    assert times == [("06:10", "failed"), ("08:45", "inactive"), ("20:45", "upcoming")]


@pytest.mark.parametrize(
    ("expression", "until", "unit", "day", "count"),
    [
        ("@every 1s", "2025-10-26T02:15", "minute", "2025-10-26T02:10", 60),
        ("* * * * *", "2025-10-26T09:00", "hour", "2025-10-26T02", 60),
        ("CRON_TZ=Asia/Kolkata * * * * *", "2025-10-26T09:00", "hour", "2025-10-26T02", 60),
        ("CRON_TZ=Europe/Berlin * * * * *", "2025-10-26T09:00", "hour", "2025-10-26T02", 120),
        ("*/15 * * * *", "2025-10-26", "day", "2025-10-26", 96),
        ("CRON_TZ=Europe/Berlin 0 * * * *", "2025-10-26", "day", "2025-10-26", 25),
        ("CRON_TZ=Europe/Berlin 0 * * * *", "2025-03-30", "day", "2025-03-30", 23),
        ("CRON_TZ=Europe/Berlin 30 2 * * *", "2025-10-31", "month", "2025-10", 31),
        ("CRON_TZ=Europe/Berlin 30 2 * * *", "2025-03-31", "month", "2025-03", 31),
        ("CRON_TZ=America/Santiago 0 0 * * *", "2025-09-30", "month", "2025-09", 30),
        ("@weekly", "2025-12-31", "year", "2025", 52),
        ("@monthly", "2025-12-31", "year", "2025", 12),
    ],
)
async def test_the_rows_suit_the_schedule_and_every_time_can_be_backfilled(rig, expression, until, unit, day, count):
    await rig.schedule("2026-01-02T00:00", expression)
    assert (await rig.grid(until=until))["unit"] == unit
    sent = msgspec.json.encode([each.due for each in await rig.times(day, until=until)])
    chosen = msgspec.json.decode(sent, type=list[dt.datetime])
    assert len(chosen) == count and (await rig.choose(chosen, dry_run=True)).counts == {"pending": count}


async def test_pages_leave_out_no_time_when_the_schedule_became_sparser(rig):
    await rig.schedule("2025-03-01T00:00", "* * * * *")
    await rig.schedule("2025-03-02T00:00")
    rig.time = utc("2025-04-20T12:00")
    every_minute = {utc("2025-03-01T00:00") + dt.timedelta(minutes=n) for n in range(1440)}
    for parameter, link, start in (("until", "earlier", ""), ("since", "later", "2025-02-20")):
        shown, page = set(), await rig.grid(**{parameter: start})
        while True:
            shown |= {each.due for row in page["rows"] for each in row["times"]}
            if not page[link] or page[link] < utc("2025-02-01"):
                break
            page = await rig.grid(**{parameter: page[link].isoformat()})
        assert every_minute | set(march(*range(2, 32))) <= shown


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ({"until": "soon"}, "not a date"),
        ({"since": "2025-01-01", "until": "2025-02-01"}, "only one"),
        ({"domain": "staging"}, "not found"),
    ],
)
async def test_a_bad_page_is_refused(rig, query, message):
    await rig.schedule("2025-03-01T00:00")
    with pytest.raises(ControlError, match=message):
        await rig.grid(**query)


async def test_pages_end_at_1970_and_now(rig):
    await rig.schedule("2025-03-01T00:00")
    assert (await rig.grid(until="1970-01-01"))["earlier"] is None
    assert (await rig.grid(since="9999-01-01"))["later"] is None


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"times": (utc("2025-03-01T06:01"),)}, "not a time of trigger"),
        ({"times": (utc("2999-03-01T06:00"),)}, "between 1970 and now"),
        ({"times": (utc("0001-01-01T06:00"),)}, "between 1970 and now"),
        ({"times": march(1), "start": "2025-03-01"}, "either times, or a range"),
    ],
)
async def test_bad_times_are_refused(rig, fields, message):
    await rig.schedule("2025-03-01T00:00")
    with pytest.raises(ControlError, match=message):
        await rig.backfills.create(BackfillRequest(**SCOPE, trigger="minutely", **fields))


async def test_without_authentication_a_backfill_is_started_by_the_servers_user(rig):
    await rig.schedule("2025-03-01T00:00")
    assert (await rig.choose(march(1))).created_by == process_user()
