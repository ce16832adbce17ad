"""Released classes whose live successors have other names or arguments."""

import asyncio
import sys

from machine_support import action, reached

from wingbeat.machine import Budget, BudgetSettings, ProcessState, Queue, Turn, Turns
from wingbeat.machine.facts import Facts
from wingbeat.machine.launches import Launch, environment, status_of
from wingbeat.machine.memory import MemoryLimits
from wingbeat.scheduling.claims import Capacity


def test_turns_are_granted_by_the_callers_own_admission_loop():
    budget, woken = Budget(BudgetSettings(cpus=0, memory=0, queues={"one": Queue(limit=1)})), []

    def admit():
        for admission in budget.admit():
            turns.came(admission.claim.token)

    turns = Turns(budget, admit, tell=woken.append)
    first, second = (Turn(token=name, action=action(name), queue="one") for name in "ab")
    assert turns.ask(first) == "" and "reached its limit" in turns.ask(second)
    turns.leave("a")
    assert woken == [action("a"), action("b")]


def test_a_pending_group_admits_the_next_turn_once_one_is_scheduled():
    budget, woken = Budget(Capacity(cpus=0, memory=0, pending=1)), []
    turns = Turns.of(budget, woken.append)
    first, second = (Turn(token=name, action=action(name), pending_group="train") for name in "ab")
    assert turns.limits(first) and turns.acquire(turn=first, had=False) == ""
    assert "pending_pods is 1" in turns.ask(second)
    assert turns.ask(Turn(token="c", action=action("c"), pending_group="test")) == ""
    turns.scheduled(action("a"))
    assert action("b") in woken and turns.ask(second) == ""


async def test_the_memory_watchdog_takes_the_mutable_launch(folders):
    async with folders.running() as machine:
        await machine.launch(folders.spec("t1", sys.executable, "-c", "import time; time.sleep(600)"))
        await reached(machine, "t1", ProcessState.RUNNING)
        spec = folders.spec("t1", "true", memory_limit=1)
        launch = Launch(spec=spec, facts=Facts(folders.state, "t1"), state=ProcessState.RUNNING)
        limits = MemoryLimits("watchdog", folders.marker, None)
        assert (limits.enter(launch), launch.limited) == ([], "watchdog")
        while not (over := await limits.look([launch])):
            await asyncio.sleep(0.01)
        assert over == [launch]
        limits.leave(launch)
        assert not status_of(launch, "").out_of_memory
        assert environment(launch, "marker")["WINGBEAT_TOKEN"] == "t1"
