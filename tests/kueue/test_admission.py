"""The engine, with the chart's Role. The tests act as the kubelet and the operators."""

import asyncio

import pytest
from flyteidl2.plugins import clustered_pb2, ray_pb2
from flyteidl2.plugins.kubeflow import mpi_pb2, pytorch_pb2, tensorflow_pb2
from tests.kubernetes.jobs import Operator
from tests.kubernetes.world import RUN, World, idle_world, task_action

from wingbeat.plugins.operators import KINDS
from wingbeat.plugins.pod import PodSettings
from wingbeat.plugins.pod import kueue as integration
from wingbeat.resources import ActionPhase
from wingbeat.resources.taskaction import ANNOTATION_QUEUE
from wingbeat.server.kubernetes.chart.render import render
from wingbeat.server.kubernetes.chart.values import Projects, Values
from wingbeat.settings.limits import parse_kueue

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
JOBS = {
    "clustered-task": (2, clustered_pb2.ClusteredTaskSpec(replicas=2, nproc_per_node=1)),
    "pytorch": (3, pytorch_pb2.DistributedPyTorchTrainingTask(worker_replicas={"replicas": 2})),
    "ray": (3.5, ray_pb2.RayJob(ray_cluster={"worker_group_spec": [{"group_name": "w", "replicas": 2}]})),
}
"""Jobs with two workers, and the CPUs of all their pods."""


class Queued(World):
    kueue = parse_kueue(["batch=research", "urgent=research:high", "lost=nowhere"])

    async def submit(self, name, queue, **how):
        action = task_action(name, storage=self.storage, **how)
        action.metadata.annotations[ANNOTATION_QUEUE] = queue
        return await self.add(action)

    async def events(self, name):
        return "\n".join(x.message for each in await self.records.attempts(RUN.action(name)) for x in each.reasons)

    async def reports(self, name, text, times=1):
        async def check():
            return (await self.events(name)).count(text) >= times

        try:
            await self.until(check, text)
        except AssertionError:
            pytest.fail(f"{text!r} is not in:\n{await self.events(name)}")

    async def admitted(self, action, generation=0):
        """The name of that launch's pod, once Kueue has removed its gate."""

        async def check():
            for pod in self.plugin.cache.items():
                labels = pod.metadata.labels
                if (labels["action"], labels["wingbeat.dev/generation"]) == (action, str(generation)):
                    return None if pod.suspended else pod.metadata.name
            return None

        return await self.until(check, f"launch {generation} of {action} is admitted")

    async def finish(self, action, generation=0):
        pod = await self.admitted(action, generation)
        await self.writes_outputs(pod)
        await self.ends(pod)
        await self.phase(ActionPhase.SUCCEEDED, RUN.action(action))


@pytest.fixture
async def world(client, namespace, tmp_path, kueue):
    async with idle_world(client, namespace, tmp_path, Queued) as world:
        settings = {"kueue": {"batch": "research"}}
        values = Values(image="wingbeat:1", storage="s3://b", settings=settings, projects=Projects(enabled=False))
        roles = (each for each in render(values, namespace) if each["kind"] == "Role")
        (role,) = (each for each in roles if each["metadata"]["name"] == "wingbeat")
        await client.request("PUT", f"/apis/{role['apiVersion']}/namespaces/{namespace}/roles/wingbeat", body=role)
        await world.start()
        yield world
        await world.stop()


@pytest.mark.parametrize("task_type", JOBS)
async def test_a_job_is_admitted_whole_and_created_anew_after_a_preemption(world, quota, task_type):
    cpus, custom = JOBS[task_type]
    quota(cpus)
    plugin = next(each for each in world.operators if each.id == task_type)

    async def started():
        return [job.metadata.labels["wingbeat.dev/generation"] for job in plugin.cache.items() if not job.suspended]

    await world.submit("first", "batch")
    await world.admitted("first")
    await world.submit("a0", "batch", task_type=task_type, custom=custom)
    await world.reports("a0", "insufficient unused quota for cpu")
    assert not await started()
    await world.finish("first")
    assert await world.until(started, "the job is admitted") == ["0"]
    await world.submit("rush", "urgent")
    await world.reports("a0", "interrupted: [Preempted] evicted by Kueue")
    await world.finish("rush")
    assert await world.until(started, "the job is admitted again") == ["1"]


async def test_preemptions_use_up_neither_retries_nor_system_failures(world, quota):
    quota(1)
    await world.submit("a0", "batch")
    for generation in range(5):
        pod = await world.admitted("a0", generation)
        await world.runs(pod)
        # What a task writes when SIGTERM makes it raise.
        await world.storage.put((await world.pod(pod))["spec"]["containers"][0]["args"][1] + "/error.pb", b"")
        await world.submit(f"rush{generation}", "urgent")
        await world.finish(f"rush{generation}")
    await world.finish("a0", 5)
    assert (await world.events("a0")).count("interrupted: [Preempted]") == 5


async def test_a_child_names_its_parent_as_the_cause_and_the_wait_is_no_pending_timeout(world, quota):
    quota(1)
    parent = await world.submit("a0", "batch")
    await world.runs(await world.admitted("a0"))
    await world.restart(PodSettings(pod_pending_timeout=0.001))
    await world.submit("child", "batch", parent=parent)
    await world.reports("child", "its parent holds quota of this queue")
    assert "PodPendingTimeout" not in await world.events("child")


async def test_a_missing_local_queue_is_named_and_an_abort_removes_the_pod(world):
    await world.submit("a0", "lost")
    await world.reports("a0", "LocalQueue nowhere doesn't exist")
    await world.store.delete(RUN.action("a0"))
    async with asyncio.timeout(60):
        while await world.pods():
            await asyncio.sleep(0.1)


async def test_a_kind_that_kueue_is_not_set_up_for_waits_and_does_not_bypass_the_quota(world, quota, monkeypatch):
    monkeypatch.setattr(integration, "WORKLOAD_SECONDS", 1.0)
    quota(8)
    custom = tensorflow_pb2.DistributedTensorflowTrainingTask(worker_replicas={"replicas": 2})
    await world.submit("a0", "batch", task_type="tensorflow", custom=custom)
    await world.reports("a0", "manages this kind")
    job = await Operator(world, next(kind for kind in KINDS if kind.kind == "TFJob")).job()
    assert job["spec"]["runPolicy"]["suspend"]


async def test_a_kind_that_kueue_cannot_manage_fails_and_other_queues_are_left_alone(world):
    custom = mpi_pb2.DistributedMPITrainingTask(worker_replicas={"replicas": 2})
    await world.submit("a0", "batch", task_type="mpi", custom=custom)
    assert (await world.phase(ActionPhase.FAILED)).error.code == "KueueUnsupported"
    await world.submit("free", "other")
    await world.finish("free")
