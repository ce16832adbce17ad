"""Runs of scheduled triggers: on a real control plane, with a clock of our own."""

from __future__ import annotations

import asyncio
import datetime as dt

import pytest
from flyteidl2.common.identifier_pb2 import ProjectIdentifier, TriggerName
from flyteidl2.project.project_service_pb2 import Project, ProjectState, UpdateProjectRequest
from flyteidl2.task.common_pb2 import FixedRateUnit
from flyteidl2.task.task_definition_pb2 import TaskIdentifier, TaskTrigger
from flyteidl2.task.task_service_pb2 import DeployTaskRequest
from flyteidl2.trigger.trigger_service_pb2 import GetTriggerDetailsRequest, UpdateTriggersRequest
from flyteidl2.workflow.run_service_pb2 import ListRunsRequest

from wingbeat.control.deployments.scheduler import Scheduler
from wingbeat.control.deployments.triggers import TriggerApi
from wingbeat.database import DatabaseUnavailable

NAME = TriggerName(project="default", domain="development", name="minutely", task_name="env.main")


class Clock:
    def __init__(self) -> None:
        self.time = dt.datetime.now(dt.UTC).replace(second=0, microsecond=0) + dt.timedelta(minutes=2)

    def __call__(self) -> dt.datetime:
        return self.time

    def pass_minutes(self, count: float) -> None:
        self.time += dt.timedelta(minutes=count)


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
async def scheduler(plane, make, clock):
    """With a trigger that is due each minute and was looked after a moment ago. The plane's own is put to rest."""
    await plane.control.scheduler.close()
    trigger = TaskTrigger(name="minutely")
    trigger.spec.active = True
    trigger.spec.inputs.CopyFrom(make.inputs(n=8))
    trigger.spec.run_spec.labels.values["from"] = "schedule"
    trigger.automation_spec.schedule.cron.expression = "* * * * *"
    id = TaskIdentifier(project="default", domain="development", name="env.main", version="v1")
    await plane.tasks.deploy_task(
        DeployTaskRequest(task_id=id, spec=make.task_spec("env.main", "v1"), triggers=[trigger])
    )
    scheduler = Scheduler(plane.db, plane.control.submission, catch_up=2, clock=clock)
    await scheduler.fire()
    return scheduler


async def runs(plane):
    project = ProjectIdentifier(organization="", name="default", domain="development")
    return (await plane.runs.list_runs(ListRunsRequest(project_id=project))).runs


async def shown(plane):
    return (await plane.triggers.get_trigger_details(GetTriggerDetailsRequest(name=NAME))).trigger


async def test_a_run_starts_when_its_trigger_is_due_and_carries_its_specification(plane, scheduler, clock):
    before = len(await runs(plane))
    clock.pass_minutes(1)
    assert 0 < await scheduler.fire() <= 60
    started = await runs(plane)
    assert len(started) == before + 1
    assert {run.labels["from"] for run in started} == {"schedule"}
    assert {run.action.metadata.trigger_name for run in started} == {"minutely"}


async def test_one_time_gives_one_run_whatever_crashes_after_it(plane, scheduler, clock):
    clock.pass_minutes(1)
    await scheduler.fire()
    count = len(await runs(plane))
    # As if the server had died before it noted the time.
    await plane.db.write(lambda c: c.execute("UPDATE triggers SET triggered_at = triggered_at - 60000000"))
    await scheduler.fire()
    assert len(await runs(plane)) == count


async def test_a_weekend_without_a_server_gives_the_newest_runs_only(plane, scheduler, clock):
    before = len(await runs(plane))
    clock.pass_minutes(3000.5)
    await scheduler.fire()
    assert len(await runs(plane)) == before + 3  # two that were missed, and the one of this minute


async def test_a_trigger_that_is_switched_off_and_on_makes_up_for_nothing(plane, scheduler, clock):
    before = len(await runs(plane))
    await plane.triggers.update_triggers(UpdateTriggersRequest(names=[NAME], active=False))
    clock.pass_minutes(10)
    await scheduler.fire()
    assert len(await runs(plane)) == before


async def test_when_the_answer_to_switching_off_is_there_no_more_runs_start(plane, scheduler, clock):
    begun, go_on = asyncio.Event(), asyncio.Event()

    class Slow:
        async def create_run(self, request):
            begun.set()
            await go_on.wait()
            return await plane.control.submission.create_run(request)

    before = len(await runs(plane))
    slow = Scheduler(plane.db, Slow(), catch_up=5, clock=clock)
    triggers = TriggerApi(plane.db, plane.control.projects, "ada", slow.changed)
    clock.pass_minutes(10)
    firing = asyncio.create_task(slow.fire())
    await begun.wait()
    switching = asyncio.create_task(triggers.update_triggers(UpdateTriggersRequest(names=[NAME], active=False), None))
    while (await shown(plane)).spec.active:
        await asyncio.sleep(0)
    assert not switching.done()
    go_on.set()
    await switching
    assert len(await runs(plane)) == before + 1
    await firing
    assert len(await runs(plane)) == before + 1


async def test_an_archived_project_misses_its_runs_and_the_trigger_says_why(plane, scheduler, clock):
    before = len(await runs(plane))
    archived = Project(id="default", state=ProjectState.PROJECT_STATE_ARCHIVED)
    await plane.projects.update_project(UpdateProjectRequest(project=archived))
    clock.pass_minutes(1)
    assert await scheduler.fire() > 10
    assert "project 'default' is archived" in (await shown(plane)).description
    archived.state = ProjectState.PROJECT_STATE_ACTIVE
    await plane.projects.update_project(UpdateProjectRequest(project=archived))
    await scheduler.fire()
    assert len(await runs(plane)) == before


async def test_a_run_that_cannot_be_started_is_told_with_the_trigger_and_the_next_one_is_tried(plane, scheduler, clock):
    before = len(await runs(plane))
    await plane.db.write(lambda c: c.execute("UPDATE tasks SET version = 'v0'"))
    clock.pass_minutes(1)
    await scheduler.fire()
    trouble = "its last run could not be started: task 'env.main' version 'v1' not found"
    assert (await shown(plane)).description.startswith(trouble)
    await plane.db.write(lambda c: c.execute("UPDATE tasks SET version = 'v1'"))
    clock.pass_minutes(1)
    await scheduler.fire()
    assert len(await runs(plane)) == before + 1
    assert (await shown(plane)).description == ""


async def test_a_time_is_not_lost_when_the_run_cannot_be_stored_now(plane, scheduler, clock):
    class Full:
        async def create_run(self, request):
            raise DatabaseUnavailable("the disk is full")

    before = len(await runs(plane))
    clock.pass_minutes(1)
    assert await Scheduler(plane.db, Full(), clock=clock).fire() <= 10
    await scheduler.fire()
    assert len(await runs(plane)) == before + 1


async def test_a_stored_six_field_trigger_keeps_firing_and_warns_once(plane, scheduler, clock, caplog):
    automation = (await shown(plane)).automation_spec
    automation.schedule.cron.expression = "30 * * * * *"
    await plane.db.write(lambda c: c.execute("UPDATE triggers SET automation = ?", (automation.SerializeToString(),)))
    before = len(await runs(plane))
    for _ in range(2):
        clock.pass_minutes(1)
        assert await scheduler.fire() == 30
    assert len(await runs(plane)) == before + 2
    assert caplog.text.count("has six fields") == 1
    await plane.triggers.update_triggers(UpdateTriggersRequest(names=[NAME], active=False))
    assert not (await shown(plane)).spec.active


@pytest.mark.parametrize("column", ["triggered_at", "deployed_at", "updated_at"])
@pytest.mark.parametrize("rate", [False, True], ids=["cron", "fixed rate"])
async def test_a_schedule_resumes_when_a_clock_that_ran_ahead_is_corrected(plane, scheduler, clock, column, rate):
    if rate:
        automation = (await shown(plane)).automation_spec
        automation.schedule.rate.value, automation.schedule.rate.unit = 1, FixedRateUnit.FIXED_RATE_UNIT_MINUTE
        await plane.db.write(
            lambda c: c.execute("UPDATE triggers SET automation = ?", (automation.SerializeToString(),))
        )
    await plane.db.write(lambda c: c.execute(f"UPDATE triggers SET {column} = {column} + ?", (8 * 3600 * 10**6,)))
    await scheduler.fire()
    before = len(await runs(plane))
    for _ in range(3):
        clock.pass_minutes(1)
        await scheduler.fire()
    assert len(await runs(plane)) == before + 3


async def test_a_time_that_fired_while_the_clock_ran_ahead_does_not_fire_again(plane, scheduler, clock):
    before = len(await runs(plane))
    for minutes in (5, -5, 1, 1, 1, 1, 1, 1):
        clock.pass_minutes(minutes)
        await scheduler.fire()
    assert len(await runs(plane)) == before + 6


async def test_a_scheduled_run_belongs_to_whoever_deployed_the_trigger(plane, scheduler, clock):
    await plane.db.write(lambda c: c.execute("UPDATE triggers SET deployed_by = 'bob'"))
    before = {run.action.id.run.name for run in await runs(plane)}
    clock.pass_minutes(1)
    await scheduler.fire()
    (run,) = (run for run in await runs(plane) if run.action.id.run.name not in before)
    assert run.action.metadata.executed_by.user.id.subject == "bob"
