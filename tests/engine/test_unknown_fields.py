"""A task whose TaskAction has spec fields of a newer Flyte."""

import json

import pytest
from engine_support import SUCCESS, new_action

from wingbeat.engine.decide import Policy
from wingbeat.resources import ActionPhase
from wingbeat.resources.taskaction import encode
from wingbeat.stores.kubernetes.objects import decode


async def outcome(world, fields, phase):
    body = json.loads(encode(new_action("a0")))
    body["spec"] |= fields
    world.plugin.say["a0", 1] = [SUCCESS]
    await world.create(decode(json.dumps(body).encode())[0])
    return await world.phase("a0", phase)


async def test_it_fails_with_an_error_that_names_them_and_the_setting(world):
    record = await outcome(world, {"podTemplateName": "gpu", "address": {"port": 1}}, ActionPhase.FAILED)
    assert record.error.code == "InvalidSpec"
    assert "address, podTemplateName" in record.error.message and "ignore_spec_fields" in record.error.message


@pytest.mark.parametrize("fields", [{}, {"a": "", "b": {}, "c": [], "d": None}, {"address": {"port": 1}}])
async def test_it_runs_if_they_are_empty_or_listed_as_ignorable(world, fields):
    await world.controller.stop()
    world.controller = world.new_controller(policy=Policy(ignore_spec_fields=("address",)))
    await world.controller.start()
    assert (await outcome(world, fields, ActionPhase.SUCCEEDED)).error is None
