"""A task whose TaskAction has spec fields of a newer Flyte."""

import json

import pytest
from engine_support import RUN, SUCCESS, new_action

from wingbeat.resources import ActionPhase
from wingbeat.resources.taskaction import encode
from wingbeat.stores.kubernetes.objects import decode


@pytest.mark.parametrize("fields", [{}, {"podTemplateName": "gpu", "address": {"port": 1}}])
async def test_it_runs_with_one_warning_that_names_them(world, fields):
    body = json.loads(encode(new_action("a0")))
    body["spec"] |= fields
    world.plugin.say["a0", 1] = [SUCCESS]
    await world.create(decode(json.dumps(body).encode())[0])
    await world.phase("a0", ActionPhase.SUCCEEDED)
    (attempt,) = await world.records.attempts(RUN.action("a0"))
    warnings = [reason.message for reason in attempt.reasons if reason.warning]
    assert ["ignores: address, podTemplateName;" in each for each in warnings] == ([True] if fields else [])
