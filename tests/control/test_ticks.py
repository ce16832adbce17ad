"""Overlap policies, the record of ticks, and backfills, on a real control plane whose engine the tests play."""

import datetime as dt
from functools import partial

import pytest
from connectrpc.errors import ConnectError
from flyteidl2.task.run_pb2 import RunSpec
from flyteidl2.task.task_definition_pb2 import TaskIdentifier, TaskTrigger
from flyteidl2.task.task_service_pb2 import DeployTaskRequest
from prometheus_client import REGISTRY

from wingbeat.auth import Principal, Role, acting_as
from wingbeat.control.data.grants import take_grant
from wingbeat.control.deployments import ticks as ticks_module
from wingbeat.control.deployments.backfiller import Backfiller
from wingbeat.control.deployments.backfills import BackfillRequest, Backfills
from wingbeat.control.deployments.scheduler import Scheduler
from wingbeat.control.deployments.ticks import Ticks, irregular_ticks
from wingbeat.control.rpc.errors import ControlError
from wingbeat.resources import ActionPhase
from wingbeat.resources.taskaction import ANNOTATION_SERIAL_TRIGGER

KEY = ("local", "default", "development", "env.main", "minutely")


class Rig:
    def __init__(self, plane, make):
        self.plane, self.make = plane, make
        self.time = dt.datetime.now(dt.UTC).replace(second=0, microsecond=0) + dt.timedelta(minutes=1)
        abort = partial(plane.control.aborts.run, by="")
        ticks = Ticks(plane.db, abort, {"nightly": "skip"}, lambda: self.time)
        self.scheduler = Scheduler(plane.db, plane.control.submission, clock=lambda: self.time, ticks=ticks)
        self.backfills, self.backfiller = Backfills(plane.db), Backfiller(plane.db, plane.control.submission, abort)

    async def deploy(self, policy="", *, queue="", key="wingbeat.dev/overlap", rate=0):
        trigger = TaskTrigger(name="minutely")
        trigger.spec.active, trigger.spec.run_spec.queue = True, queue
        trigger.spec.inputs.CopyFrom(self.make.inputs(n=8))
        if policy:
            trigger.spec.run_spec.annotations.values[key] = policy
        trigger.automation_spec.schedule.cron.expression = f"@every {rate}h" if rate else "* * * * *"
        id = TaskIdentifier(project="default", domain="development", name="env.main", version="v1")
        await self.plane.tasks.deploy_task(
            DeployTaskRequest(task_id=id, spec=self.make.task_spec(), triggers=[trigger])
        )
        await self.sql("UPDATE triggers SET triggered_at = ?", int(self.time.timestamp() * 1e6))

    async def sql(self, statement, *params):
        return await self.plane.db.write(lambda c: c.execute(statement, params))

    async def tick(self, minutes=1):
        self.time += dt.timedelta(minutes=minutes)
        await self.scheduler.fire()

    async def runs(self):
        """Name and abort reason, oldest first."""
        return await self.plane.db.read(lambda c: c.query("SELECT run, abort_reason FROM actions ORDER BY created_at"))

    async def irregular(self):
        return await self.plane.db.read(lambda c: irregular_ticks(c, KEY, 100))

    async def backfill(self, start="2025-01-01T00:00", end="2025-01-01T00:04", **fields):
        fields = {"trigger": "minutely", "start": start, "end": end, **fields}
        return await self.backfills.create(BackfillRequest("default", "development", **fields))

    async def settle(self, backfill):
        while not await self.backfiller.reconcile():
            pass
        return await self.backfills.get(BackfillRequest("default", "development", backfill.id))


@pytest.fixture(params=["sqlite", pytest.param("postgresql", marks=pytest.mark.postgresql)])
def database_at(request, tmp_path):
    if request.param == "sqlite":
        return tmp_path / "wingbeat.db"
    return request.getfixturevalue("migrated_postgresql_url")


@pytest.fixture
async def rig(plane, make):
    await plane.control.scheduler.close()
    await plane.control.backfiller.close()
    return Rig(plane, make)


def counted(outcome):
    labels = dict(zip(("project", "domain", "task", "trigger", "outcome"), (*KEY[1:], outcome), strict=True))
    return REGISTRY.get_sample_value("wingbeat_trigger_ticks_total", labels) or 0


@pytest.mark.parametrize("how", [{"policy": "Skip"}, {"queue": "nightly"}], ids=["annotation", "queue"])
async def test_skip_drops_ticks_until_the_run_has_ended(rig, how):
    await rig.deploy(**how)
    before = counted("skipped")
    await rig.tick()
    await rig.tick()
    ((first, _),) = await rig.runs()
    ((tick,),) = [await rig.irregular()]
    assert (tick.outcome, tick.due, counted("skipped") - before) == ("skipped", rig.time, 1) and first in tick.detail
    await rig.plane.succeeds(first)
    await rig.tick()
    assert len(await rig.runs()) == 2


async def test_a_triggers_own_policy_wins_over_its_queues(rig):
    await rig.deploy("allow", queue="nightly")
    await rig.tick()
    await rig.tick()
    assert len(await rig.runs()) == 2 and not await rig.irregular()


@pytest.mark.parametrize("policy", ["skip", "replace"])
async def test_a_tick_that_is_repeated_after_a_crash_does_not_overlap_itself(rig, policy):
    await rig.deploy(policy)
    await rig.tick()
    await rig.sql("UPDATE triggers SET triggered_at = triggered_at - 60000000")
    await rig.tick(0)
    assert [reason for _, reason in await rig.runs()] == [""] and not await rig.irregular()


async def test_replace_aborts_the_earlier_run_and_the_new_one_waits_for_it(rig):
    await rig.deploy("replace")
    await rig.tick()
    await rig.tick()
    (_, reason), (second, none) = await rig.runs()
    assert (reason, none) == (f"replaced by run {second} of its trigger", "")
    annotations = (await rig.plane.store.get(rig.plane.id(second))).metadata.annotations
    assert annotations[ANNOTATION_SERIAL_TRIGGER] == "env.main/minutely"


async def test_the_backlog_of_queue_and_the_record_of_ticks_are_bounded(rig, monkeypatch):
    monkeypatch.setattr(ticks_module, "MAX_QUEUED", 2)
    monkeypatch.setattr(ticks_module, "KEPT", 3)
    await rig.deploy("queue")
    for _ in range(7):
        await rig.tick()
    assert len(await rig.runs()) == 2
    assert [tick.due for tick in await rig.irregular()] == [rig.time - dt.timedelta(minutes=n) for n in range(3)]


@pytest.mark.parametrize(
    ("key", "policy"), [("wingbeat.dev/overlap", "forbid"), ("wingbeat.dev/overlap-policy", "skip")]
)
async def test_a_mistyped_policy_is_refused(rig, key, policy):
    with pytest.raises(ConnectError, match="allow, skip, queue, replace"):
        await rig.deploy(policy, key=key)


async def test_every_tick_of_an_outage_is_accounted_for_once(rig):
    await rig.deploy()
    start, before = rig.time, counted("missed")
    await rig.tick(100.5)
    await rig.tick(0)
    late, missed = await rig.irregular()
    assert (missed.outcome, missed.count, missed.first) == ("missed", 98, start + dt.timedelta(minutes=1))
    assert (late.outcome, late.detail) == ("late", "started 0:01:30 after its time")
    assert counted("missed") - before + len(await rig.runs()) == 100


async def test_a_tick_whose_run_cannot_be_created_is_recorded_as_failed(rig):
    await rig.deploy()
    await rig.sql("DELETE FROM tasks")
    await rig.tick()
    assert [(tick.outcome, "not found" in tick.detail) for tick in await rig.irregular()] == [("failed", True)]


async def test_a_backfill_keeps_to_its_concurrency_and_repeats_no_run_after_a_crash(rig):
    await rig.deploy("replace")
    backfill = await rig.backfill(concurrency=2)
    assert (await rig.settle(backfill)).counts == {"running": 2, "pending": 3}
    await rig.sql("UPDATE backfill_times SET state = 'pending'")
    assert (await rig.backfill(concurrency=2)).id == backfill.id
    assert (await rig.settle(backfill)).counts == {"running": 2, "pending": 3}
    await rig.tick()
    assert [reason for _, reason in await rig.runs()] == [""] * 3, "the schedule replaces no run of a backfill"
    await rig.plane.fails((await rig.runs())[1][0])
    assert (await rig.settle(backfill)).counts == {"failed": 1, "running": 2, "pending": 2}
    with pytest.raises(ControlError, match=f"--cancel {backfill.id}"):
        await rig.backfill(end="2025-01-01T00:09")


async def test_cancelling_aborts_the_started_runs_and_starts_no_more(rig):
    await rig.deploy()
    backfill = await rig.backfill()
    await rig.settle(backfill)
    await rig.backfills.cancel(BackfillRequest("default", "development", backfill.id))
    await rig.settle(backfill)
    ((run, reason),) = await rig.runs()
    assert reason == f"backfill {backfill.id} was cancelled"
    await rig.plane.happens(run, "a0", ticks_module.ActionPhase.ABORTED)
    ended = await rig.settle(backfill)
    assert (ended.state, ended.counts) == ("cancelled", {"cancelled": 5})


async def test_a_backfill_of_a_deleted_trigger_fails_and_says_why(rig):
    await rig.deploy()
    backfill = await rig.backfill()
    await rig.sql("UPDATE triggers SET deleted = 1")
    ended = await rig.settle(backfill)
    assert ended.state == "failed" and "trigger 'minutely'" in ended.error


async def test_a_failed_backfill_records_how_its_started_runs_end(rig):
    await rig.deploy()
    backfill = await rig.backfill(concurrency=2)
    await rig.settle(backfill)
    await rig.sql("UPDATE triggers SET deleted = 1")
    for (run, _), counts in zip(await rig.runs(), ({"succeeded": 1, "running": 1}, {"succeeded": 2}), strict=True):
        await rig.sql("UPDATE actions SET phase = ? WHERE run = ?", int(ActionPhase.SUCCEEDED), run)
        ended = await rig.settle(backfill)
        assert (ended.state, ended.counts) == ("failed", {**counts, "cancelled": 3})
        assert "trigger 'minutely'" in ended.error


@pytest.mark.parametrize(
    ("roles", "readable"),
    [({}, []), ({"beta": Role.VIEWER}, ["beta"]), ({"*": Role.VIEWER}, ["beta", "gamma"])],
)
async def test_a_backfill_reads_the_triggers_paths_that_its_user_may_read(rig, monkeypatch, roles, readable):
    monkeypatch.setattr(rig.plane.storage, "isolated_domains", ("development",))
    monkeypatch.setattr(rig.plane.control.grants, "_storage", rig.plane.storage)
    monkeypatch.setattr(rig.plane.control.submission._grants, "_storage", rig.plane.storage)
    spec, trigger = rig.make.task_spec(), TaskTrigger(name="minutely")
    trigger.automation_spec.schedule.cron.expression = "* * * * *"
    trigger.spec.inputs.CopyFrom(rig.make.inputs(n=8))
    for project in ("beta", "gamma"):
        spec.task_template.interface.inputs.variables.add(key=project).value.type.blob.SetInParent()
        uri = rig.plane.storage.join("raw", project, "development", "file")
        trigger.spec.inputs.literals.add(name=project).value.scalar.blob.uri = uri
    id = TaskIdentifier(project="default", domain="development", name="env.main", version="v1")
    await rig.plane.tasks.deploy_task(DeployTaskRequest(task_id=id, spec=spec, triggers=[trigger]))
    with acting_as(Principal("bob", {"default": Role.RUNNER, **roles})):
        backfill = await rig.backfill()
    assert (await rig.settle(backfill)).error == ""
    ((run_spec,),) = await rig.plane.db.read(lambda c: c.query("SELECT run_spec FROM actions"))
    granted = take_grant(RunSpec.FromString(bytes(run_spec)).annotations.values).read
    assert list(granted) == [f"raw/{project}/development/file" for project in readable]


async def test_a_fixed_rate_is_backfilled_before_its_deployment(rig):
    await rig.deploy(rate=6)
    assert (await rig.backfill("2025-01-01", "2025-01-02", dry_run=True)).counts == {"pending": 8}


@pytest.mark.parametrize("minutes", [-170, 1, 170])
async def test_a_rates_succeeded_times_are_skipped_after_its_phase_has_moved(rig, minutes):
    await rig.deploy(rate=6)
    await rig.sql("UPDATE triggers SET updated_at = ?", 3 * 3600 * 10**6)
    await rig.settle(await rig.backfill("2025-01-01", "2025-01-01", concurrency=4))
    for run, _ in (await rig.runs())[:3]:
        await rig.plane.succeeds(run)
    await rig.sql("UPDATE triggers SET updated_at = updated_at + ?", minutes * 60 * 10**6)
    plan = await rig.backfill("2025-01-01", "2025-01-01", skip_succeeded=True, dry_run=True)
    assert [time.state for time in plan.times] == ["skipped", "skipped", "skipped", "pending"]


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"start": "yesterday"}, "not a date"),
        ({"start": "0001-01-01"}, "not a date"),
        ({"end": "2024-01-01"}, "after its end"),
        ({"start": "2999-01-01", "end": "2999-01-02"}, "no past time"),
        ({"end": "2025-12-31"}, "more than 10000"),
        ({"trigger": "hourly"}, "not found"),
    ],
)
async def test_a_bad_range_is_refused_and_nothing_is_stored(rig, fields, message):
    await rig.deploy()
    with pytest.raises(ControlError, match=message):
        await rig.backfill(**fields)
    assert await rig.backfills.all(BackfillRequest("default", "development")) == []
