"""Logs outlive the pods that the engine deletes. They are read through the API server, with the engine's rights."""

import asyncio
import contextlib
import itertools

import pytest

from wingbeat.database import remove_record
from wingbeat.plugins.operators import RAY
from wingbeat.plugins.pod import PodSettings
from wingbeat.resources import ActionPhase
from wingbeat.server.kubernetes import log_archive
from wingbeat.server.kubernetes.joblogs import JobLogs
from wingbeat.server.kubernetes.log_archive import ARCHIVED, LogArchive
from wingbeat.server.kubernetes.podlogs import PODS, PodLogs
from wingbeat.storage import StorageUnavailable
from wingbeat.supervisor import cancel

from .jobs import Operator
from .kubelet import log_door
from .node import Log, Node
from .test_database_actions import InDatabase
from .test_operators import RAY_TASK
from .test_shared_pods import Shared
from .world import RUN, World, idle_world

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(300)]

ROOT = RUN.action("a0")
_ticks = itertools.count()


class Archiving(World):
    def new_engine(self, settings=None):
        super().new_engine(settings)
        self.logs = JobLogs(self.storage)
        self.archive = LogArchive(self.plugin.cluster, self.logs, self.database)
        self.plugin.cluster.pods.before_delete = self.archive.before_delete

    async def prints(self, name, *lines, last=False):
        if name not in self.kubelet.logs:
            await self.pod(name)
            body = {"metadata": {"name": name}, "target": {"kind": "Node", "name": self.namespace}}
            await self.client.request("POST", PODS.path(self.namespace, name, "binding"), body=body)
        log = self.kubelet.logs.setdefault(name, Log())
        async with log.news:
            log.lines += [f"2026-01-01T00:00:00.{next(_ticks):09}Z {line}\n" for line in lines]
            log.ended = last
            log.news.notify_all()

    async def deleted(self, name):
        """Waits for the engine to delete the pod, then confirms that as a kubelet does."""

        async def gone():
            pod = await self.find_pod(name)
            if pod and "deletionTimestamp" in pod["metadata"]:
                await self.kubelet._let_go(name)
            return pod is None

        await self.until(gone, f"{name} is gone")

    async def log(self, id=ROOT, attempt=1):
        logs = PodLogs(self.own, self.namespace, self.logs)
        assert await logs.available(id, attempt)
        return [line.text async for line in logs.read(id, attempt, follow=False)]

    async def running(self, *lines, **how):
        await self.create(**how)
        (name,) = await self.until(self.pods, "there is a pod")
        await self.prints(name, *lines)
        await self.runs(name)
        return name

    async def abort(self):
        await self.phase(ActionPhase.RUNNING)
        await self.store.delete(ROOT)
        await self.phase(ActionPhase.ABORTED)


@pytest.fixture
def kind():
    return World


@pytest.fixture
async def cluster(client, namespace, tmp_path, kind):
    async with contextlib.AsyncExitStack() as stack:
        it = await stack.enter_async_context(
            idle_world(client, namespace, tmp_path, type("Both", (Archiving, kind), {}))
        )
        it.kubelet, it.folder = Node(client, namespace, namespace), tmp_path
        await stack.enter_async_context(log_door(client, it.kubelet, namespace, tmp_path / "node"))
        await it.start()
        yield it
        await it.stop()
        await it.archive.close()


@pytest.mark.parametrize("kind", [World, InDatabase])
async def test_garbage_collection_by_a_later_leader_archives_and_nothing_does_before(cluster):
    name = await cluster.running("ü <b>", "", "done")
    await cluster.writes_outputs(name)
    await cluster.ends(name)
    await cluster.phase(ActionPhase.SUCCEEDED)
    await cluster.restart()
    assert await cluster.logs.size(RUN) == 0
    await cluster.store.delete(ROOT)
    await cluster.deleted(name)
    assert await cluster.log() == ["ü <b>", "", "done"]


async def test_each_retry_has_its_own_log(cluster):
    await cluster.restart(PodSettings(delete_finished_pods=True))
    await cluster.create(retries=1)
    for name in ("r1-a0-0", "r1-a0-1"):
        await cluster.prints(name, name)
        await cluster.ends(name, exit_code=1)
        await cluster.deleted(name)
    assert [await cluster.log(attempt=attempt) for attempt in (1, 2)] == [["r1-a0-0"], ["r1-a0-1"]]


async def test_an_abort_keeps_what_is_printed_in_the_grace_period_too(cluster):
    name = await cluster.running("working")
    await cluster.abort()
    await cluster.prints(name, "terminating", last=True)
    await asyncio.gather(*cluster.archive._followers)
    await cluster.deleted(name)
    assert await cluster.log() == ["working", "terminating"]


async def test_a_timeout_keeps_the_end_of_a_long_log(cluster, monkeypatch):
    monkeypatch.setattr(log_archive, "MAX_BYTES", 70)
    await cluster.deleted(await cluster.running("x" * 100, "one", "two", timeout=1))
    assert await cluster.log() == ["[132 bytes were dropped: the archive keeps the last 70]", "one", "two"]


@pytest.mark.parametrize("hangs", [False, True])
async def test_a_broken_store_does_not_block_an_abort(cluster, monkeypatch, hangs):
    async def put(*_):
        await asyncio.sleep(3600 * hangs)
        raise StorageUnavailable("down")

    monkeypatch.setattr(log_archive, "SECONDS", 0.3)
    monkeypatch.setattr(cluster.logs, "put", put)
    before = ARCHIVED.labels("failed")._value.get()
    name = await cluster.running("working")
    await cluster.abort()
    await cluster.deleted(name)
    assert ARCHIVED.labels("failed")._value.get() == before + 1


async def test_all_pods_of_an_operators_job_are_archived(operator_resources, cluster):
    kuberay = Operator(cluster, RAY)
    await cluster.create(**RAY_TASK)
    job = await kuberay.job()
    worker = job["spec"]["rayClusterSpec"]["workerGroupSpecs"][0]["template"]
    for name, template in (("submitter", job["spec"]["submitterPodTemplate"]), ("worker", worker)):
        await kuberay.makes_pod(name, template, job)
        await cluster.prints(name, f"I am the {name}")
        await cluster.ends(name, container=template["spec"]["containers"][0]["name"])
    await kuberay.says(jobDeploymentStatus="Running")
    await cluster.abort()
    cluster.kubelet.logs.clear()
    assert await cluster.log() == ["I am the submitter"]
    (other,) = cluster.folder.rglob("1.worker.log")
    assert other.read_text().endswith("I am the worker\n")


@pytest.mark.parametrize("kind", [Shared])
async def test_a_shared_pod_is_split_by_action_without_pruned_ones(cluster):
    await cluster.storage.put(cluster.storage.join("in", "inputs.pb"), b"")
    node = asyncio.create_task(cluster.kubelet.run())
    try:
        for name in "abc":
            await cluster.begin(name, idle=1)
        await cluster.until_begun(2)
        for name in "abc":
            cluster.tell(name)
        for name in "abc":
            await cluster.phase(ActionPhase.SUCCEEDED, RUN.action(name))
        live = [await cluster.log(RUN.action(name)) for name in "ab"]
        await cluster.database.write(lambda c: remove_record(c, RUN.action("c")))
        (pod,) = await cluster.pods()
        cluster.shared.workers.keep = 0
        await cluster.deleted(pod)
    finally:
        await cancel(node)
    assert [await cluster.log(RUN.action(name)) for name in "ab"] == live
    assert [sum("attempt 1 started" in line for line in lines) for lines in live] == [1, 1]
    assert not await cluster.logs.available(RUN.action("c"), 1)
