"""Pods that cannot start with the replay hooks, on a real API server. The tests act as the kubelet."""

import msgspec
import pytest

from wingbeat.resources import ActionPhase

from .world import World, idle_world

pytestmark = pytest.mark.kubernetes
MISSING = 'exec: "python3": executable file not found in $PATH'


class Serving(World):
    contract = msgspec.structs.replace(World.contract, replay=True)
    policy = msgspec.structs.replace(World.policy, max_system_failures=0)

    async def program(self, pod):
        return (await self.pod(pod))["spec"]["containers"][0]["args"][0]


@pytest.fixture
async def cluster(client, namespace, tmp_path):
    async with idle_world(client, namespace, tmp_path, Serving) as it:
        try:
            await it.start()
            yield it
        finally:
            await it.stop()


@pytest.mark.parametrize("runtime", ["containerd", "CRI-O"])
async def test_an_image_without_python3_fails_for_good_and_names_the_way_out(cluster, runtime):
    await cluster.create()
    assert await cluster.program("r1-a0-0") == "python3"
    if runtime == "containerd":
        await cluster.ends(exit_code=128, reason="StartError", message=MISSING)
    else:
        state = {"waiting": {"reason": "CreateContainerError", "message": MISSING}}
        status = {"name": "r1-a0-0", "image": "x", "imageID": "", "ready": False, "restartCount": 0, "state": state}
        await cluster.report("r1-a0-0", phase="Pending", containerStatuses=[status])
    error = (await cluster.phase(ActionPhase.FAILED)).error
    assert error.code == "HooksUnavailable" and MISSING in error.message and "WINGBEAT_HOOKS=off" in error.message
    assert "r1-a0-0-g1" not in await cluster.pods()


async def test_a_task_that_exits_like_a_missing_program_fails(cluster):
    await cluster.create()
    await cluster.ends(exit_code=127, message="Flyte runtime started for action a0\nsh: 1: python3: not found")
    assert (await cluster.phase(ActionPhase.FAILED)).error.code == "ExitCode127"
