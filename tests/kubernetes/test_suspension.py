"""Suspension in pods, on a real API server. The tests act as the kubelet and as the task."""

import json

import pytest

from wingbeat.resources import ActionPhase
from wingbeat.server.kubernetes.handback import _end_relaunched

from .world import RUN, world

pytestmark = pytest.mark.kubernetes
OPT_IN = {"WINGBEAT_SUSPEND_AFTER": "30s"}


@pytest.fixture
async def suspended(client, namespace, tmp_path):
    """A world whose root action is suspended, and waits for the running child `c1`."""
    async with world(client, namespace, tmp_path) as it:
        await it.create("c1", parent=await it.create(variables=OPT_IN))
        await it.runs()
        await it.runs("r1-c1-0")
        *command, prefix = (await it.pod())["spec"]["containers"][0]["args"]
        assert (command[0], command[-1]) == ("python3", "a0")
        await it.storage.put(f"{prefix}/suspension.json", json.dumps({"waits": {"children": ["c1"]}}).encode())
        await it.ends()

        async def is_suspended():
            return (await it.records.get(RUN.action("a0"))).wait_reason == "suspended: waiting for 1 child"

        await it.until(is_suspended, "a0 is suspended")
        yield it


async def test_a_new_leader_resumes_a_task_whose_child_ended_meanwhile(suspended):
    await suspended.stop()
    await suspended.writes_outputs("r1-c1-0")
    await suspended.ends("r1-c1-0")
    suspended.new_engine()
    await suspended.start()
    container = (await suspended.pod("r1-a0-0-g1"))["spec"]["containers"][0]
    (launch,) = (json.loads(each["value"]) for each in container["env"] if each["name"] == "_WINGBEAT_LAUNCH")
    assert launch["resumed"]
    assert not await suspended.storage.existing(container["args"][-1] + "/suspension.json")
    await suspended.storage.put(container["args"][-1] + "/outputs.pb", b"")
    await suspended.ends("r1-a0-0-g1")
    assert (await suspended.phase(ActionPhase.SUCCEEDED)).attempts == 1


async def test_handback_deletes_the_pod_that_flyte_would_take_for_finished(suspended, client, namespace):
    await _end_relaunched(client, namespace, print)
    assert await suspended.pods() == ["r1-c1-0"]
