"""Limits on time: back-off, deadlines, results that come just in time, clocks that are set."""

from __future__ import annotations

import datetime as dt
import itertools
import time

import msgspec
import pytest
from engine_support import RUN, SUCCESS, USER, new_action
from flyteidl2.core.tasks_pb2 import TaskTemplate
from google.protobuf.duration_pb2 import Duration

from wingbeat.engine import Clock, EngineState, Policy, TaskFacts, read_state, task_facts
from wingbeat.engine.decide import decide_system_failure, decide_transition, decide_wait
from wingbeat.engine.state import Replay, write_state
from wingbeat.engine.steps import Step, next_step
from wingbeat.engine.timeouts import overdue
from wingbeat.plugins import Transition
from wingbeat.plugins.protocol import WITHDRAWN
from wingbeat.resources import (
    ActionPhase,
    CacheStatus,
    ErrorInfo,
    ObjectMeta,
    PluginPhase,
    TaskAction,
    TaskActionSpec,
)
from wingbeat.resources.taskaction import FINALIZER

NOW = dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC)


def seconds(number: float) -> dt.timedelta:
    return dt.timedelta(seconds=number)


def failed(facts: TaskFacts, transition: Transition = USER) -> TaskAction:
    """An action whose first attempt has just failed, and that waits for the second."""
    action = TaskAction(
        metadata=ObjectMeta(name="r-a0", uid="u1", finalizers=[FINALIZER]),
        spec=TaskActionSpec(run_name="r", action_name="a0"),
    )
    for at, report in ((NOW - seconds(1), Transition(phase=PluginPhase.RUNNING, state={"t": 1})), (NOW, transition)):
        action.status = decide_transition(
            action, read_state(action), facts, report, cache=CacheStatus.DISABLED, policy=Policy(), now=at
        ).status
    return action


def test_a_deadline_that_comes_during_back_off_ends_the_action_then():
    facts = TaskFacts(max_attempts=3, backoff_base=100, deadline=50)
    action = failed(facts)
    state = read_state(action)
    assert next_step(action, state, facts, problem="", now=NOW, catalog=False) is Step.WAIT
    assert decide_wait(action, state, facts, now=NOW).wake_at == NOW + seconds(49)
    late = decide_wait(action, state, facts, now=NOW + seconds(49))
    assert late.events[-1].error.code == "DEADLINE_EXCEEDED"


def test_a_task_without_metadata_has_one_attempt_and_no_limits():
    assert task_facts(TaskTemplate(type="raw-container").SerializeToString()) == TaskFacts()


@pytest.mark.parametrize(
    "failure",
    [
        USER,
        Transition(phase=PluginPhase.RETRYABLE_FAILURE, error=ErrorInfo("gone", code="ProcessLost", kind="SYSTEM")),
    ],
)
def test_back_off_does_not_count_as_time_in_the_queue(failure):
    facts = TaskFacts(max_attempts=3, backoff_base=100, queued_timeout=0.2)
    state = read_state(failed(facts, failure))
    assert state.queued_at == state.not_before > NOW


def test_what_failed_together_does_not_come_back_together():
    delays = set()
    for number in range(50):
        action = TaskAction(metadata=ObjectMeta(uid=str(number)))
        error = ErrorInfo("gone", code="ProcessLost", kind="SYSTEM")
        decision = decide_system_failure(action, EngineState(), error, policy=Policy(), now=NOW)
        delays.add((decision.wake_at - NOW).total_seconds())
    assert len(delays) == 50
    assert 0.5 <= min(delays) < max(delays) < 0.55


def test_the_runtime_of_a_suspended_attempt_goes_on_when_a_pause_withdraws_its_relaunch():
    action, state = TaskAction(metadata=ObjectMeta(uid="u1")), EngineState(started_at=NOW, replay=Replay())
    error = ErrorInfo("withdrawn for a pause", code=WITHDRAWN, kind="SYSTEM")
    action.status = decide_system_failure(action, state, error, policy=Policy(), now=NOW + seconds(100)).status
    late = decide_wait(action, read_state(action), TaskFacts(max_runtime=100), now=NOW + seconds(100))
    assert late.events[-1].error.code == "MAX_RUNTIME_EXCEEDED"


# -- in the engine ---------------------------------------------------------------------------------------------------


async def test_outputs_that_were_there_before_the_end_of_the_process_win_over_the_limit(world):
    """The process is seen running; once it is ended, there are outputs from before that."""
    finished = Transition(phase=PluginPhase.SUCCESS, output_uri="/data/o", finished_first=True)
    world.plugin.say["a0", 1] = [Transition(phase=PluginPhase.RUNNING), Transition(phase=PluginPhase.RUNNING), finished]
    await world.create(new_action("a0", metadata={"timeout": Duration(nanos=50_000_000)}))
    assert (await world.phase("a0", ActionPhase.SUCCEEDED)).output_uri == "/data/o"
    assert world.plugin.aborted == ["a0/1/0"]


async def test_they_also_win_if_the_limit_expires_just_after_it_was_checked(world, monkeypatch):
    def check_slowly(action, state, facts, phase, now):
        if state.started_at:
            time.sleep(facts.max_runtime)
        return overdue(action, state, facts, phase, now)

    monkeypatch.setattr("wingbeat.engine.controller.overdue", check_slowly)
    running = Transition(phase=PluginPhase.RUNNING, again=True)
    finished = Transition(phase=PluginPhase.SUCCESS, output_uri="/data/o", finished_first=True)
    world.plugin.say["a0", 1] = [running, running, finished]
    await world.create(new_action("a0", metadata={"timeout": Duration(nanos=300_000_000)}))
    assert (await world.phase("a0", ActionPhase.SUCCEEDED)).output_uri == "/data/o"


async def test_a_limit_goes_on_while_no_server_runs(world):
    await world.create(new_action("a0", metadata={"timeout": Duration(seconds=30)}))
    await world.phase("a0", ActionPhase.RUNNING)
    await world.controller.stop()
    later = Clock(lambda: dt.datetime.now(dt.UTC) + seconds(31))
    world.controller = world.new_controller(clock=later)
    await world.controller.start()
    record = await world.phase("a0", ActionPhase.TIMED_OUT)
    assert record.error.code == "MAX_RUNTIME_EXCEEDED"


@pytest.mark.parametrize(
    ("timeout", "code"), [("deadline", "DEADLINE_EXCEEDED"), ("queued_timeout", "QUEUED_TIMEOUT_EXCEEDED")]
)
async def test_nothing_is_launched_for_an_action_whose_timeout_expired_while_no_server_ran(world, timeout, code):
    launched, has_room = [], False

    async def handle(context):
        """Like the pod plugin, it launches before it has a state."""
        if context.paused or not has_room:
            return Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=context.paused or "no quota")
        launched.append(context.id)
        return Transition(phase=PluginPhase.QUEUED, state={"name": "pod"})

    world.plugin.handle = handle
    await world.create(new_action("a0", metadata={"timeouts": {timeout: {"seconds": 300}}}))
    await world.phase("a0", ActionPhase.WAITING_FOR_RESOURCES)
    await world.controller.stop()
    has_room = True
    world.controller = world.new_controller(clock=Clock(lambda: dt.datetime.now(dt.UTC) + seconds(301)))
    await world.controller.start()
    assert (await world.phase("a0", ActionPhase.TIMED_OUT)).error.code == code
    assert not launched


async def test_an_abort_that_never_works_is_given_up_and_says_what_is_left(world):
    await world.create(new_action("a0"))
    await world.phase("a0", ActionPhase.RUNNING)

    async def stuck(context):
        raise OSError("the process does not end")

    world.plugin.abort = stuck
    await world.controller.stop()
    world.controller = world.new_controller(policy=Policy(abandon_after=0.2))
    await world.controller.start()
    await world.store.delete(RUN.action("a0"))
    record = await world.phase("a0", ActionPhase.ABORTED)
    (attempt,) = await world.records.attempts(record.id)
    assert any("may still be running: the process does not end" in reason.message for reason in attempt.reasons)


# -- clocks ----------------------------------------------------------------------------------------------------------


class Times:
    """A wall clock and a steady one, both turned by hand."""

    def __init__(self) -> None:
        self.wall, self.steady = NOW, 100.0

    def passes(self, span: float, jump: float = 0) -> None:
        self.steady += span
        self.wall += seconds(span + jump)

    def clock(self) -> Clock:
        return Clock(lambda: self.wall, lambda: self.steady)


@pytest.mark.parametrize("jump", [3600, -3600, 8 * 3600])
def test_moments_move_with_a_clock_that_jumps_once(jump):
    times = Times()
    clock = times.clock()
    now, state = clock.mend(EngineState(started_at=clock(), not_before=clock() + seconds(5)))
    for span, leap in ((10, 0), (10, jump), (10, 0)):
        times.passes(span, leap)
        now, state = clock.mend(state)
        assert clock.mend(state) == (now, state)
    assert now - state.started_at == seconds(30)
    assert now - state.not_before == seconds(25)
    _, fresh = clock.mend(EngineState())
    assert fresh.started_at is None
    fresh.started_at = clock()
    assert clock.mend(fresh) == (now, fresh), "what was written after the jump stays"


def test_a_new_process_moves_only_what_jumps_under_its_own_clock():
    times = Times()
    old = times.clock()
    old()
    times.passes(1, 1000)
    old()
    now, state = old.mend(EngineState(started_at=NOW))
    new = times.clock()
    assert new.mend(state) == (now, state)
    times.passes(1, 500)
    assert new.mend(state)[1].started_at == state.started_at + seconds(500)


def test_slow_drift_and_small_steps_are_no_jump():
    times = Times()
    clock = times.clock()
    for _ in itertools.repeat(None, 100):
        times.passes(60, 0.5)
        clock()
    assert clock.jumped == 0


async def test_a_clock_that_is_set_back_while_no_server_runs_makes_nothing_wait_longer(world):
    """A wait of half a second would last for two hours more."""
    lost = Transition(phase=PluginPhase.RETRYABLE_FAILURE, error=ErrorInfo("gone", code="ProcessLost", kind="SYSTEM"))
    world.plugin.say["a0", 1] = [lost, SUCCESS]
    times = Times()
    await world.controller.stop()
    world.controller = world.new_controller(clock=times.clock(), policy=Policy(system_backoff=0.5))
    await world.controller.start()
    await world.create(new_action("a0"))

    async def waits():
        return read_state(await world.store.get(RUN.action("a0"))).not_before

    await world.until(waits, "a0 waits for its next launch")
    await world.controller.stop()
    times.passes(1, -2 * 3600)
    world.controller = world.new_controller(clock=times.clock())
    await world.controller.start()
    times.passes(1)
    world.controller.requeue(RUN.action("a0"))
    await world.phase("a0", ActionPhase.SUCCEEDED)


async def test_a_clock_that_was_set_back_once_moves_limits_once_however_often_servers_start(world):
    """Each server ends before it gets to `b`, and leaves it as it was when the clock was set."""
    world.plugin.say["a0", 1] = world.plugin.say["b", 1] = [Transition(phase=PluginPhase.RUNNING)]
    times = Times()
    before = None

    async def next_server():
        await world.controller.stop()
        if before is not None:
            now = await world.store.get(before.id)
            await world.store.patch_status(now.id, before.status, resource_version=now.metadata.resource_version)
        world.controller = world.new_controller(clock=times.clock())
        await world.controller.start()

    await next_server()
    await world.create(new_action("a0", metadata={"timeout": Duration(seconds=30)}))
    await world.create(new_action("b"))
    for name in ("a0", "b"):
        await world.phase(name, ActionPhase.RUNNING)
    before = await world.store.get(RUN.action("b"))
    times.passes(0, -2 * 3600)
    for name in ("first", "second", "third"):
        times.passes(5)
        await next_server()
        await world.create(new_action(name))
        await world.phase(name, ActionPhase.RUNNING)
        assert (await world.records.get(RUN.action("a0"))).phase is ActionPhase.RUNNING
    times.passes(26)
    world.controller.requeue(RUN.action("a0"))
    assert (await world.phase("a0", ActionPhase.TIMED_OUT)).error.code == "MAX_RUNTIME_EXCEEDED"


async def test_an_action_without_any_limit_goes_on_after_the_clock_was_set_back(world):
    world.plugin.say["a0", 1] = [SUCCESS]
    await world.controller.stop()
    new = await world.create(new_action("a0"))
    status = new.status.copy()
    status.state_json = write_state(new.id, "", EngineState(), dt.datetime.now(dt.UTC) + dt.timedelta(hours=2))
    await world.store.patch_status(new.id, status, resource_version=new.metadata.resource_version)
    world.controller = world.new_controller()
    await world.controller.start()
    await world.phase("a0", ActionPhase.SUCCEEDED)


async def test_a_computer_that_slept_does_not_time_its_tasks_out(world):
    times = Times()
    await world.controller.stop()
    world.controller = world.new_controller(clock=times.clock())
    await world.controller.start()
    await world.create(new_action("a0", metadata={"timeout": Duration(seconds=30)}))
    await world.phase("a0", ActionPhase.RUNNING)
    times.passes(10, 8 * 3600)
    world.controller.requeue(RUN.action("a0"))
    await world.create(new_action("after"))
    await world.phase("after", ActionPhase.RUNNING)
    assert (await world.records.get(RUN.action("a0"))).phase is ActionPhase.RUNNING
    times.passes(21)
    world.controller.requeue(RUN.action("a0"))
    assert (await world.phase("a0", ActionPhase.TIMED_OUT)).error.code == "MAX_RUNTIME_EXCEEDED"


async def test_a_computer_that_sleeps_while_a_task_is_looked_at_does_not_time_it_out(world):
    times = Times()
    await world.controller.stop()
    world.controller = world.new_controller(clock=times.clock())
    look = world.plugin.handle

    async def sleeping(context):
        began = times.wall
        if context.state:
            times.passes(1, 8 * 3600)
        return msgspec.structs.replace(await look(context), occurred_at=began)

    world.plugin.handle = sleeping
    await world.controller.start()
    await world.create(new_action("a0", metadata={"timeout": Duration(seconds=30)}))
    await world.phase("a0", ActionPhase.RUNNING)
    world.controller.requeue(RUN.action("a0"))
    await world.create(new_action("after"))
    await world.phase("after", ActionPhase.RUNNING)
    assert (await world.records.get(RUN.action("a0"))).phase is ActionPhase.RUNNING
    assert world.plugin.aborted == []
