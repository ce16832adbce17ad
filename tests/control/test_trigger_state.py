"""What a deployment does to a trigger that was switched by hand, and the history of that."""

import pytest
from flyteidl2.common.identifier_pb2 import TriggerName
from flyteidl2.task.task_definition_pb2 import TaskIdentifier, TaskTrigger
from flyteidl2.task.task_service_pb2 import DeployTaskRequest
from flyteidl2.trigger import trigger_service_pb2 as pb

from wingbeat.control.deployments.trigger_history import trigger_changes
from wingbeat.control.deployments.triggers import set_overlap

KEY = ("local", "default", "development", "env.main", "nightly")
NAME = TriggerName(project="default", domain="development", task_name="env.main", name="nightly")
KEEP, OVERWRITE = {"keep_trigger_state": True}, {}


async def play(plane, make, steps):
    """Returns whether the trigger is active afterwards."""
    id = TaskIdentifier(project="default", domain="development", name="env.main", version="v1")
    for step in steps.split():
        verb, _, state = step.partition(":")
        trigger = TaskTrigger(name="nightly", spec={"active": state == "on"})
        if verb == "deploy":
            triggers = [trigger] if state else []
            await plane.tasks.deploy_task(DeployTaskRequest(task_id=id, spec=make.task_spec(), triggers=triggers))
        elif verb == "create":
            await plane.triggers.deploy_trigger(pb.DeployTriggerRequest(name=NAME, spec={"active": state == "on"}))
        elif verb == "switch":
            await plane.triggers.update_triggers(pb.UpdateTriggersRequest(names=[NAME], active=state == "on"))
        else:
            await plane.db.write(lambda c: set_overlap(c, KEY, "skip", "bob"))
    return (await plane.triggers.get_trigger_details(pb.GetTriggerDetailsRequest(name=NAME))).trigger.spec.active


@pytest.mark.parametrize(
    ("more_settings", "steps", "active"),
    [
        (KEEP, "deploy:on switch:off deploy:on deploy:on", False),
        (KEEP, "create:on switch:off create:on", False),
        (KEEP, "deploy:off switch:on deploy:off", True),
        (KEEP, "deploy:on switch:off overlap deploy:on", False),
        (KEEP, "deploy:on deploy:off", False),
        (KEEP, "deploy:on switch:off deploy:off deploy:on", True),
        (KEEP, "deploy:on switch:off deploy deploy:on", True),
        (OVERWRITE, "deploy:on switch:off deploy:on", True),
        (OVERWRITE, "create:off switch:on create:off", False),
    ],
)
async def test_the_state_after_a_deployment(plane, make, steps, active):
    assert await play(plane, make, steps) is active


async def changes(plane, limit=100):
    found = await plane.db.read(lambda c: trigger_changes(c, KEY, limit))
    return [(each.change, each.by, each.active, each.switched) for each in found]


async def test_the_history_tells_who_or_what_switched_a_trigger(plane, make):
    await play(plane, make, "deploy:on overlap switch:off deploy:on deploy:on deploy deploy:off")
    assert await changes(plane) == [
        ("deployment", "ada", False, False),
        ("deletion", "ada", False, True),
        ("deployment", "ada", True, False),
        ("deployment", "ada", True, True),
        ("switch", "ada", False, True),
        ("overlap", "bob", True, False),
        ("deployment", "ada", True, True),
    ]


@pytest.mark.parametrize("more_settings", [KEEP])
async def test_deployments_do_not_push_a_switch_out_of_the_history(plane, make):
    await play(plane, make, "deploy:on switch:off" + " deploy:on" * 5)
    assert await changes(plane, 2) == [("deployment", "ada", False, False)] * 2 + [("switch", "ada", False, True)]
