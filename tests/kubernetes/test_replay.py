"""Pods that cannot start with the replay hooks, on a real API server. The tests act as the kubelet."""

import msgspec
import pytest

from wingbeat.resources import ActionPhase

from .world import RUN, World, idle_world

pytestmark = pytest.mark.kubernetes
MISSING = 'exec: "python3": executable file not found in $PATH'


class Serving(World):
    contract = msgspec.structs.replace(World.contract, replay=True)
    policy = msgspec.structs.replace(World.policy, max_system_failures=0)

    async def program(self, pod):
        return (await self.pod(pod))["spec"]["containers"][0]["args"][0]

    async def warnings(self, action):
        (attempt,) = await self.records.attempts(RUN.action(action))
        return [reason.message for reason in attempt.reasons if reason.warning]


@pytest.fixture
async def cluster(client, namespace, tmp_path):
    async with idle_world(client, namespace, tmp_path, Serving) as it:
        try:
            await it.start()
            yield it
        finally:
            await it.stop()


@pytest.mark.parametrize("runtime", ["containerd", "CRI-O"])
async def test_an_image_without_python3_runs_without_the_hooks_and_nothing_is_charged(cluster, runtime):
    await cluster.create()
    assert await cluster.program("r1-a0-0") == "python3"
    if runtime == "containerd":
        await cluster.ends(exit_code=128, reason="StartError", message=MISSING)
    else:
        state = {"waiting": {"reason": "CreateContainerError", "message": MISSING}}
        status = {"name": "r1-a0-0", "image": "x", "imageID": "", "ready": False, "restartCount": 0, "state": state}
        await cluster.report("r1-a0-0", phase="Pending", containerStatuses=[status])
    await cluster.create("other", image="example/image:2")
    assert await cluster.program("r1-a0-0-g1") == "a0"
    await cluster.create("same")
    assert [await cluster.program(f"r1-{name}-0") for name in ("same", "other")] == ["a0", "python3"]
    for action, pod in (("a0", "r1-a0-0-g1"), ("same", "r1-same-0")):
        await cluster.runs(pod)
        await cluster.phase(ActionPhase.RUNNING, RUN.action(action))
        await cluster.writes_outputs(pod)
        await cluster.ends(pod)
        await cluster.phase(ActionPhase.SUCCEEDED, RUN.action(action))
    interrupted, without = await cluster.warnings("a0")
    assert interrupted.startswith("interrupted: [HooksUnavailable]") and MISSING in interrupted
    assert without.startswith("the task runs without replay") and await cluster.warnings("same") == [without]


async def test_a_task_that_exits_like_a_missing_program_fails(cluster):
    await cluster.create()
    await cluster.ends(exit_code=127, message="Flyte runtime started for action a0\nsh: 1: python3: not found")
    assert (await cluster.phase(ActionPhase.FAILED)).error.code == "ExitCode127"


async def test_an_image_that_starts_in_neither_way_fails_with_its_own_error(cluster):
    await cluster.create()
    await cluster.ends(exit_code=127)
    await cluster.ends("r1-a0-0-g1", exit_code=127)
    assert (await cluster.phase(ActionPhase.FAILED)).error.code == "ExitCode127"
