"""A rate spaces the starts of tasks' code, also if a worker was not ready for the actions that it had admitted."""

import asyncio
from types import SimpleNamespace

import pytest
from tests.simulation import clock

from wingbeat.resources import ActionId
from wingbeat.scheduling import budget
from wingbeat.scheduling.budget import Budget, Capacity, Queue
from wingbeat.scheduling.queues import Rate
from wingbeat.scheduling.slots import ConcurrencySlots, SlotRequest


@pytest.fixture(autouse=True)
def virtual_time(monkeypatch):
    monkeypatch.setattr(budget, "time", SimpleNamespace(monotonic=lambda: asyncio.get_running_loop().time()))


class Worker:
    """It is ready `load` seconds after its first action was admitted. The queue starts one action in 10 seconds."""

    def __init__(self, load):
        self.began, self.load, self.starts, self.tasks = asyncio.get_running_loop().time(), load, {}, []
        self.budget = Budget(Capacity(queues={"api": Queue(rate=Rate(10, "6/min"))}))
        self.slots = ConcurrencySlots.of(self.budget, lambda id: self.tasks.append(asyncio.create_task(self.run(id))))

    def now(self):
        return asyncio.get_running_loop().time() - self.began

    def call(self, names, *, held=False):
        for name in names:
            self.slots.acquire(SlotRequest(token=name, action=action(name), queue="api"), held=held)

    async def run(self, id):
        await asyncio.sleep(max(self.load - self.now(), 0.1))
        self.slots.start_within_rate(id, lambda: self.starts.setdefault(id.action, round(self.now(), 1)))


def action(name):
    return ActionId("o", "p", "d", "r", name)


@pytest.mark.parametrize(
    ("load", "starts"),
    [
        pytest.param(0, [0.1, 10.1, 20.1, 30.1, 40.1], id="a ready worker costs no rate"),
        pytest.param(3, [3, 13.1, 23.1, 33.1, 43.1], id="the first does not wait for its own admission to expire"),
        pytest.param(25, [25, 35, 45, 55.1, 65.1], id="three were admitted while it loaded"),
    ],
)
def test_the_starts_of_code_are_an_interval_apart(load, starts):
    async def main():
        worker = Worker(load)
        worker.call("abcde")
        await asyncio.sleep(100)
        assert worker.starts == dict(zip("abcde", starts, strict=True))

    clock.run(main)


def test_an_action_that_ends_while_it_queues_again_uses_no_start():
    async def main():
        worker = Worker(25)
        worker.call("abc")
        await asyncio.sleep(26)
        worker.slots.forget(action("b"))
        await asyncio.sleep(100)
        assert worker.starts == {"a": 25, "c": 35}
        assert list(worker.budget.holdings.allocations) == ["a", "c"]

    clock.run(main)


def test_after_a_restart_the_held_actions_of_a_worker_queue_again():
    async def main():
        worker = Worker(0)
        worker.call("ab", held=True)
        worker.budget.start()
        await asyncio.gather(*(worker.run(action(name)) for name in "abab"))
        await asyncio.sleep(100)
        assert worker.starts == {"a": 10, "b": 20}

    clock.run(main)
