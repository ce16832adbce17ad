"""Under another control plane, the engine checks a task's fields itself."""

from __future__ import annotations

import pytest
from engine_support import SUCCESS, USER, new_action
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.execution.fields import Mode
from wingbeat.resources import ActionPhase


@pytest.fixture
async def reviewing(world):
    await world.controller.stop()
    world.controller = world.new_controller(review=Mode.PODS)
    await world.controller.start()
    return world


def asking_for(**fields):
    action = new_action("a0", retries=1)
    action.spec.task_template += TaskTemplate(**fields).SerializeToString()
    return action


async def test_an_ignored_field_is_one_warning_over_all_attempts(reviewing):
    reviewing.plugin.say = {("a0", 1): [USER], ("a0", 2): [SUCCESS]}
    await reviewing.create(asking_for(security_context={"run_as": {"iam_role": "reader"}}))
    record = await reviewing.phase("a0", ActionPhase.SUCCEEDED)
    attempts = await reviewing.records.attempts(record.id)
    (warning,) = [reason.message for attempt in attempts for reason in attempt.reasons if reason.warning]
    assert "IAM role 'reader' is ignored" in warning


async def test_a_refused_field_fails_the_action_before_it_is_launched(reviewing):
    await reviewing.create(asking_for(worker_kind="WORKER_KIND_SANDBOX"))
    record = await reviewing.phase("a0", ActionPhase.FAILED)
    assert record.error.code == "InvalidSpec"
    assert "worker kind 'WORKER_KIND_SANDBOX' is not supported" in record.error.message
    assert "@env.orchestrator.task" in record.error.message and "runtimeClassName" not in record.error.message
    assert not reviewing.plugin.launched
