"""Finished children are labelled for garbage collection in batches."""

import pytest
from engine_support import SUCCESS, new_action

from wingbeat.engine import settling
from wingbeat.plugins import Transition
from wingbeat.resources import ActionPhase, PluginPhase


@pytest.fixture
async def parent(world, monkeypatch):
    monkeypatch.setattr(settling, "GATHER_SECONDS", 0)
    monkeypatch.setattr(settling, "LINGER_SECONDS", 600)
    world.plugin.say["a0", 1] = [Transition(phase=PluginPhase.RUNNING)]
    created = await world.create(new_action("a0"))
    await world.phase("a0", ActionPhase.RUNNING)
    return created


async def run_children(world, parent, *names):
    for name in names:
        world.plugin.say[name, 1] = [SUCCESS]
        await world.create(new_action(name, parent=parent))
        await world.phase(name, ActionPhase.SUCCEEDED)


async def test_labels_wait_no_longer_than_the_run(world, parent):
    await run_children(world, parent, "first", "second")
    assert not await world.settled("first")
    world.plugin.say["a0", 1] = [SUCCESS]
    world.controller.wake(parent.id)
    await world.until(lambda: world.settled("a0"), "labelled")
    assert await world.settled("first") and await world.settled("second")


@pytest.mark.parametrize(("limit", "value"), [("AT_ONCE", 2), ("LINGER_SECONDS", 0.01)])
async def test_a_full_or_old_batch_is_written_while_the_parent_runs(world, parent, monkeypatch, limit, value):
    monkeypatch.setattr(settling, limit, value)
    await run_children(world, parent, "first", "second")
    await world.until(lambda: world.settled("second"), "labelled")
    assert await world.settled("first") and not await world.settled("a0")
