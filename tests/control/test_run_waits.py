"""What the control plane reports of tasks that wait: to the engine, and to a released caller's `set_waiting`."""

import asyncio
from contextlib import aclosing

import pytest

from wingbeat.control.workflow.waiting import RunWaits


class Reports:
    """`record` fails once."""

    def __init__(self):
        self.declared, self.recorded, self.waiting = [], [], []

    def declare(self, task, source, awaited):
        self.declared.append((task.run, [each.run for each in awaited]))

    async def record(self, task, awaited):
        self.recorded.append((task.run, awaited.run))
        return len(self.recorded) > 1

    def set_waiting(self, action, waits):
        self.waiting.append((action.run, waits))


@pytest.fixture
def reports():
    return Reports()


@pytest.fixture
def released():
    return False


@pytest.fixture
def more_options(reports, released):
    options = {"run_waits": RunWaits(reports.declare, reports.record)}
    return options | {"set_waiting": reports.set_waiting} if released else options


@pytest.mark.parametrize("released", [False, True])
async def test_a_task_waits_for_another_run_while_it_watches_that(plane, reports, released):
    await plane.create("awaited")
    async with aclosing(plane.control.watches.details(plane.id("awaited"), plane.id("waiter"))) as details:
        for _ in range(3):
            await anext(details)
        assert reports.declared == [("waiter", ["awaited"])]
    assert reports.declared[1:] == [("waiter", [])]
    assert reports.recorded == [("waiter", "awaited")] * 2, "a failed write is repeated, and a successful one is not"
    assert reports.waiting == ([("waiter", True), ("waiter", False)] if released else [])


async def test_a_task_that_watches_itself_does_not_wait(plane, reports):
    await plane.create("run")
    async with aclosing(plane.control.watches.details(plane.id("run"), plane.id("run"))) as details:
        await anext(details)
    assert reports.declared == reports.recorded == []


@pytest.mark.parametrize("released", [True])
async def test_a_released_caller_learns_that_a_parent_watches_a_live_child(plane, reports):
    async def until_reports(count):
        async with asyncio.timeout(30):
            while len(reports.waiting) < count:
                await anext(updates)

    await plane.create("run")
    await plane.enqueue("run", "child")
    assert reports.waiting == []
    async with aclosing(plane.control.watches.children(plane.id("run"))) as updates:
        await until_reports(1)
        await plane.succeeds("run", "child")
        await until_reports(2)
        await plane.enqueue("run", "second")
        await until_reports(3)
    assert [waits for _, waits in reports.waiting] == [True, False, True, False]
    assert plane.control.feed.watchers == 0
