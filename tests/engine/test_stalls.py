"""A limit holds for tasks that have waited, and waiting tasks never deadlock on one."""

import asyncio
import datetime as dt

import msgspec
import pytest
from admission_support import NOW, RUNNING, WAITING, reaches, report, restart, submit
from engine_support import SUCCESS, new_action
from flyteidl2.workflow.run_definition_pb2 import ConditionAction

from wingbeat.engine import Clock, stalls
from wingbeat.engine.admission import Backend
from wingbeat.plugins import Transition
from wingbeat.resources import ActionPhase, PluginPhase
from wingbeat.scheduling.budget import Capacity, Queue
from wingbeat.scheduling.pauses import Pause

BACKEND = Backend(capacity=Capacity(queues={"one": Queue(limit=1), "two": Queue(limit=1), "urgent": Queue(2, 1)}))
SUCCEEDED = ActionPhase.SUCCEEDED
WITHHELD = "finished; the task that awaits it is waiting for a concurrency slot: the queue 'one'"


async def finish(world, *actions):
    for action in actions:
        report(world, action, SUCCESS)
        await reaches(world, action, SUCCEEDED)


async def is_withheld(world, action):
    async def check():
        attempts = await world.records.attempts(action.id)
        return any(WITHHELD in reason.message for attempt in attempts for reason in attempt.reasons)

    await world.until(check, f"the end of {action.id} is withheld")
    assert not (await world.store.get(action.id)).terminal


@pytest.mark.parametrize("restarted", [False, True])
async def test_a_parent_keeps_its_slot_while_its_child_runs_in_another_queue(world, restarted):
    await restart(world, BACKEND)
    parent = await submit(world, "a0", RUNNING)
    child = await submit(world, "child", RUNNING, parent=parent, queue="")
    other = await submit(world, "other", WAITING, run="r2")
    if restarted:
        await restart(world, BACKEND)
    world.controller._admission._stalls.check()
    await finish(world, child)
    assert "other/1/0" not in world.plugin.launched
    await finish(world, parent)
    await reaches(world, other, RUNNING)


@pytest.mark.parametrize("with_monitors", [False, True])
async def test_parents_in_two_queues_whose_children_need_each_others_finish(world, with_monitors):
    await restart(world, BACKEND)
    a, b = await submit(world, "a", RUNNING), await submit(world, "b", RUNNING, queue="two", run="r2")
    for parent in (a, b) if with_monitors else ():  # Each runs until its parent ends.
        await submit(world, f"monitor-{parent.id.action}", RUNNING, parent=parent, queue="", run=parent.id.run)

    async def call(parent, queue):
        child = await submit(world, f"of-{parent.id.action}", parent=parent, queue=queue, run=parent.id.run)
        await reaches(world, child, RUNNING)
        await finish(world, child, parent)

    await asyncio.gather(call(a, "two"), call(b, "one"))


@pytest.mark.parametrize("restarted", [False, True])
async def test_a_paused_parent_delays_no_other_and_gets_its_slot_back_before_its_result(world, restarted):
    await restart(world, BACKEND)
    parent = await submit(world, "a0", RUNNING)
    world.controller.set_pauses([Pause(run=parent.id.run_id, since=NOW)])
    child = await submit(world, "child", WAITING, parent=parent, queue="")
    other, late = await submit(world, "other", RUNNING, run="r2"), await submit(world, "late", WAITING, run="r3")
    world.controller.set_pauses([])
    await reaches(world, child, RUNNING)
    if restarted:
        await restart(world, BACKEND)
    report(world, child, SUCCESS)
    await is_withheld(world, child)
    await finish(world, other)
    await reaches(world, child, SUCCEEDED)
    assert "late/1/0" not in world.plugin.launched
    await finish(world, parent)
    await reaches(world, late, RUNNING)


async def test_a_parent_does_not_take_over_the_slot_of_its_child_above_the_limit(world):
    await restart(world, Backend(capacity=Capacity(queues={"one": Queue(limit=2)})))
    parent = await submit(world, "a0", RUNNING)
    child = await submit(world, "child", RUNNING, parent=parent)
    other = await submit(world, "other", RUNNING, run="r2")
    await restart(world, BACKEND)
    report(world, child, SUCCESS)
    await is_withheld(world, child)
    await finish(world, other)
    await reaches(world, child, SUCCEEDED)
    await finish(world, parent)


async def test_a_signal_is_delivered_when_the_task_that_awaits_it_has_its_slot_again(world):
    await restart(world, BACKEND)
    parent = await submit(world, "a0", RUNNING)
    condition = new_action("ask", kind="condition", parent=parent)
    condition.spec.condition_spec = ConditionAction(name="ask").SerializeToString()
    condition = await world.create(condition)
    other = await submit(world, "other", RUNNING, run="r2")
    assert await world.until(lambda: warnings(world, parent), "it warns") == [stalls.GAVE_UP]
    asked = await world.store.get(condition.id)
    status = msgspec.structs.replace(asked.status, signal_value=b"yes", signalled_by="ada")
    await world.store.patch_status(asked.id, status, resource_version=asked.metadata.resource_version)
    await is_withheld(world, condition)
    await finish(world, other)
    await reaches(world, condition, SUCCEEDED)
    await submit(world, "late", WAITING, run="r3")


async def test_a_parent_keeps_its_slot_while_its_child_queues_behind_a_running_task(world, monkeypatch):
    await restart(world, BACKEND)
    parent = await submit(world, "a0", RUNNING)
    await submit(world, "busy", RUNNING, queue="two", run="r3")
    await submit(world, "child", WAITING, parent=parent, queue="two")
    await submit(world, "other", WAITING, run="r2")
    monkeypatch.setattr(stalls, "PATIENCE", 0.0)
    world.controller._admission._stalls.check()
    assert not world.controller._admission._budget.holdings.has_given_up(parent.id)


async def test_a_child_that_never_gets_resources_does_not_keep_its_parents_slot_for_ever(world, monkeypatch):
    monkeypatch.setattr(stalls, "PATIENCE", 0.0)
    await restart(world, BACKEND)
    parent = await submit(world, "a0", RUNNING)
    world.plugin.say["child", 1] = [Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason="no node")]
    await submit(world, "child", WAITING, parent=parent, queue="")
    await submit(world, "other", RUNNING, run="r2")


async def warnings(world, action):
    attempts = await world.records.attempts(action.id)
    return [reason.message for attempt in attempts for reason in attempt.reasons if reason.warning]


async def test_a_child_that_polls_for_another_run_does_not_keep_its_parents_slot_for_ever(world, monkeypatch):
    monkeypatch.setattr(stalls, "LONGEST_WAIT", 0.3)
    await restart(world, BACKEND)
    parent = await submit(world, "a0", RUNNING)
    sensor = await submit(world, "sensor", RUNNING, parent=parent, queue="")
    upstream = await submit(world, "upstream", RUNNING, run="r2")
    assert await world.until(lambda: warnings(world, parent), "it warns") == [stalls.GAVE_UP]
    report(world, sensor, SUCCESS)
    await is_withheld(world, sensor)
    await finish(world, upstream, sensor, parent)
    assert await warnings(world, parent) == [stalls.GAVE_UP]


async def test_a_parent_that_polls_with_short_children_does_not_keep_its_slot_for_ever(world, monkeypatch):
    await restart(world, BACKEND)
    checks, seconds = world.controller._admission._stalls, [0.0]
    monkeypatch.setattr(checks, "_now", lambda: seconds[0])
    parent = await submit(world, "a0", RUNNING)
    upstream = await submit(world, "upstream", WAITING, run="r2")
    for number in range(2):
        poll = await submit(world, f"poll-{number}", RUNNING, parent=parent, queue="")
        checks.check()
        assert "upstream/1/0" not in world.plugin.launched
        seconds[0] += stalls.LONGEST_WAIT * 0.6
        if number == 0:
            await finish(world, poll)
            await world.until(not_waiting(world, parent), "the parent works")
            checks.check()
            seconds[0] += stalls.LONGEST_WAIT  # The time for which it works does not count.
    checks.check()
    await reaches(world, upstream, RUNNING)


def not_waiting(world, action):
    async def check():
        return not world.controller.waits.is_waiting(action.id)

    return check


async def test_a_parent_keeps_its_slot_while_the_end_of_its_child_is_being_written(world, monkeypatch):
    await restart(world, BACKEND)
    parent = await submit(world, "a0", RUNNING)
    child = await submit(world, "child", RUNNING, parent=parent, queue="")
    await submit(world, "other", WAITING, run="r2")
    tracker, admission = world.controller._tracker, world.controller._admission
    write, given_up = tracker.write_status, []

    async def slow_write(action, decision):
        if action.id == child.id:
            with monkeypatch.context() as patch:
                patch.setattr(stalls, "LONGEST_WAIT", 0.0)
                admission._stalls.check()
            given_up.append(admission._budget.holdings.has_given_up(parent.id))
        return await write(action, decision)

    monkeypatch.setattr(tracker, "write_status", slow_write)
    await finish(world, child)
    assert given_up == [False]


async def test_a_parent_that_has_lent_its_slot_gets_no_warning(world, monkeypatch):
    monkeypatch.setattr(stalls, "LONGEST_WAIT", 0.0)
    await restart(world, BACKEND)
    parent = await submit(world, "a0", RUNNING)
    child = await submit(world, "child", RUNNING, parent=parent)
    await submit(world, "other", WAITING, run="r2")
    world.controller._admission._stalls.check()
    await finish(world, child, parent)
    assert await warnings(world, parent) == []


async def test_a_withheld_end_is_reported_when_the_task_that_awaits_it_is_gone(world):
    await restart(world, BACKEND)
    waiter, awaited = await submit(world, "waiter", RUNNING), await submit(world, "awaited", WAITING, run="r2")
    world.controller.waits.declare(waiter.id, "test", [awaited.id])
    world.controller.requeue(waiter.id)
    await reaches(world, awaited, RUNNING)
    nested = await submit(world, "nested", parent=awaited, run="r2", queue="")
    await reaches(world, nested, RUNNING)
    world.controller.set_pauses([Pause(run=awaited.id.run_id, since=NOW)])
    await submit(world, "held", WAITING, parent=awaited, run="r2", queue="")
    await finish(world, nested)
    await submit(world, "other", RUNNING, run="r3")
    report(world, awaited, SUCCESS)
    await is_withheld(world, awaited)
    await world.store.delete(waiter.id)
    await reaches(world, awaited, SUCCEEDED)


@pytest.mark.parametrize("restarted", [False, True])
async def test_after_a_resume_urgent_work_passes_what_was_queued_before_the_pause(world, restarted):
    backend = Backend(capacity=Capacity(queues={"one": Queue(), "urgent": Queue(priority=1)}))
    world.plugin.lasting_capacities = lambda context: ("jobs",)
    await restart(world, backend)
    world.controller._admission._budget.set_capacity("jobs", 1, "full")
    holder = await submit(world, "holder", RUNNING)
    await submit(world, "plain", WAITING, run="r2")
    pauses = [Pause(since=NOW)]
    world.controller.set_pauses(pauses)
    urgent = await submit(world, "urgent", WAITING, queue="urgent", run="r3")
    await finish(world, holder)
    if restarted:
        await world.controller.stop()
        world.controller = world.new_controller(backend=backend)
        world.controller._admission._budget.set_capacity("jobs", 1, "full")
        await world.controller.start()
    else:
        world.controller.set_pauses([])
    await reaches(world, urgent, RUNNING)
    assert "plain/1/0" not in world.plugin.launched


@pytest.mark.parametrize("end", [ActionPhase.TIMED_OUT, ActionPhase.ABORTED], ids=lambda phase: phase.name)
async def test_a_child_that_the_engine_ends_is_stopped_at_once_but_reported_after_its_parent_has_a_slot(world, end):
    seconds = [0]
    clock = Clock(lambda: NOW + dt.timedelta(seconds=seconds[0]), lambda: seconds[0])
    await restart(world, BACKEND, clock=clock)
    parent = await submit(world, "a0", RUNNING)
    world.controller.set_pauses([Pause(run=parent.id.run_id, since=NOW)])
    child = await submit(world, "child", WAITING, parent=parent, queue="", metadata={"timeout": {"seconds": 60}})
    other = await submit(world, "other", RUNNING, run="r2")
    world.controller.set_pauses([])
    await reaches(world, child, RUNNING)
    if end is ActionPhase.ABORTED:
        await world.store.delete(child.id)
    else:
        seconds[0] = 61
        world.controller.requeue(child.id)

    async def withheld():
        return world.controller._admission._stalls.is_withheld(child.id)

    await world.until(withheld, "the end of the child is withheld")
    assert ((await world.records.get(child.id)).phase, "child/1/0" in world.plugin.aborted) == (RUNNING, True)
    await finish(world, other)
    await reaches(world, child, end)
