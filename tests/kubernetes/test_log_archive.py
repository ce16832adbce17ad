"""Logs outlive their pods and nodes. They are read through the API server, with the engine's rights."""

import asyncio
import contextlib
import datetime as dt
import itertools
import math

import pytest

from wingbeat.concurrency.supervisor import cancel
from wingbeat.database import insert_record, remove_record
from wingbeat.kubernetes.client import MERGE
from wingbeat.logs import PageRequest, saving
from wingbeat.logs.archive import DROPPED, JobLogs
from wingbeat.logs.launches import END_MISSING
from wingbeat.logs.rotation import GAP, ROTATED
from wingbeat.plugins.operators import RAY
from wingbeat.plugins.pod import PodSettings, nodes
from wingbeat.resources import ActionPhase, ActionRecord
from wingbeat.server.kubernetes import log_saver, podlogs
from wingbeat.server.kubernetes.log_archive import LogArchive
from wingbeat.server.kubernetes.podlogs import PODS, PodLogs
from wingbeat.storage import StorageUnavailable

from .jobs import Operator
from .kubelet import log_door
from .node import Log, Node
from .test_database_actions import InDatabase
from .test_nodes import evict
from .test_operators import RAY_TASK
from .test_shared_pods import Shared
from .world import RUN, World, idle_world

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(300), pytest.mark.slow]

ROOT = RUN.action("a0")
_ticks = itertools.count()


class Archiving(World):
    def new_engine(self, settings=None):
        super().new_engine(settings)
        self.logs = JobLogs(self.storage)
        self.archive = LogArchive(self.plugin.cluster, self.logs, self.database)
        self.archive.attach()

    async def stop(self):
        await super().stop()
        await self.archive.close()

    async def prints(self, name, *lines, last=False):
        if name not in self.kubelet.logs:
            await self.pod(name)
            body = {"metadata": {"name": name}, "target": {"kind": "Node", "name": self.namespace}}
            await self.client.request("POST", PODS.path(self.namespace, name, "binding"), body=body)
        log = self.kubelet.logs.setdefault(name, Log())
        async with log.news:
            log.lines += [f"2026-01-01T00:00:00.{next(_ticks):06}000Z {line}\n" for line in lines]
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
        assert await self.source.available(id, attempt)
        return [line.text async for line in self.source.read(id, attempt, follow=False)]

    @property
    def source(self):
        return PodLogs(self.own, self.namespace, self.logs, self.records)

    async def archived(self, *lines, id=ROOT):
        async def check():
            return [line.text async for line in self.logs.read(id, 1)] == list(lines)

        await self.until(check, f"the archive has {lines}")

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
async def cluster(client, namespace, tmp_path, kind, unused_tcp_port):
    async with contextlib.AsyncExitStack() as stack:
        it = await stack.enter_async_context(
            idle_world(client, namespace, tmp_path, type("Both", (Archiving, kind), {}))
        )
        it.kubelet, it.folder = Node(client, namespace, namespace), tmp_path
        it.closed_port = unused_tcp_port
        await stack.enter_async_context(log_door(client, it.kubelet, namespace, tmp_path / "node"))
        await it.start()
        yield it
        await it.stop()


@pytest.mark.parametrize("kind", [World, InDatabase])
async def test_a_log_outlives_its_node(cluster):
    name = await cluster.running("ü <b>", "")
    log = cluster.kubelet.logs[name]
    log.lines.append("2026-01-01T00:00:01.000000000Z no newline")
    await cluster.prints(name, last=True)
    await cluster.writes_outputs(name)
    await cluster.ends(name)
    await cluster.archived("ü <b>", "", "no newline")
    assert await cluster.log() == ["ü <b>", "", "no newline"]
    await cluster.phase(ActionPhase.SUCCEEDED)
    await cluster.store.delete(ROOT)
    await cluster.deleted(name)
    assert await cluster.log() == ["ü <b>", "", "no newline"]


@pytest.mark.parametrize("rotated", [False, True])
async def test_a_log_that_the_kubelet_has_rotated_says_so(cluster, rotated):
    lines = ["Flyte runtime started for action a0", "line 22801", "Flyte runtime completed for action a0"]
    name = await cluster.running(*lines[rotated:])
    await cluster.writes_outputs(name)
    await cluster.ends(name)
    await cluster.archived(*([ROTATED, *lines[1:]] if rotated else lines))
    assert (await cluster.log())[0] == (ROTATED if rotated else lines[0])


async def test_a_later_leader_keeps_an_archive_whose_container_was_removed(cluster):
    name = await cluster.running("done")
    await cluster.writes_outputs(name)
    await cluster.ends(name)
    await cluster.archived("done")
    await cluster.phase(ActionPhase.SUCCEEDED)
    await cluster.restart()
    cluster.kubelet.logs[name].lines[:] = ["unable to retrieve container logs for containerd://c0ffee"]
    await cluster.store.delete(ROOT)
    await cluster.deleted(name)
    assert await cluster.log() == ["done"]


async def test_every_launch_is_kept_in_order_and_followed(cluster):
    async def follow():
        return [line.text async for line in cluster.source.read(ROOT, 1, follow=True)]

    name = await cluster.running("first")
    await cluster.phase(ActionPhase.RUNNING)
    following = asyncio.create_task(follow())
    await cluster.client.request(
        "POST", PODS.path(cluster.namespace, name, "eviction"), body={"metadata": {"name": name}}
    )
    await cluster.archived("first")
    await cluster.prints(name, "evicted", last=True)
    await cluster.archived("first", "evicted")
    await cluster.deleted(name)
    await cluster.prints(f"{name}-g1", "second", last=True)
    await cluster.runs(f"{name}-g1")
    whole = ["first", "evicted", f"relaunched in pod {name}-g1", "second"]
    assert await cluster.log() == whole
    await cluster.writes_outputs(f"{name}-g1")
    await cluster.ends(f"{name}-g1")
    await cluster.archived(*whole)
    assert await following == whole


async def test_a_log_whose_node_is_lost_keeps_what_was_read_and_says_so(cluster, monkeypatch):
    monkeypatch.setattr(nodes, "MARGIN", 0.0)
    name = await cluster.running("lost")
    await cluster.phase(ActionPhase.RUNNING)
    await cluster.until(lambda: asyncio.sleep(0, cluster.kubelet.logs[name].requests), "its log is followed")
    closed = {"status": {"daemonEndpoints": {"kubeletEndpoint": {"Port": cluster.closed_port}}}}
    await cluster.client.request("PATCH", f"/api/v1/nodes/{cluster.namespace}/status", body=closed, content_type=MERGE)
    (line,) = [line async for line in cluster.source.read(ROOT, 1, follow=False)]
    assert line.originator == "system" and line.text.startswith(f"the log of pod {name} is unavailable: ")
    await evict(cluster, name)
    await cluster.archived("lost", f"the log of pod {name} is unavailable: its node is unreachable")


async def test_a_log_without_a_pod_or_an_archive_says_so(cluster):
    name = await cluster.running("pruned")
    await cluster.abort()
    await cluster.deleted(name)
    await cluster.logs.remove(RUN)
    assert await cluster.log() == [
        f"the log of pod {name} is unavailable: the pod was deleted, and the storage has no copy"
    ]


async def test_the_last_page_does_not_download_the_whole_log(cluster):
    name = await cluster.running(*map(str, range(1000)))
    entries, more = await cluster.source.open(ROOT, 1).page(PageRequest(2))
    assert ([line.text for _, line in entries], more) == (["998", "999"], True)
    assert [each.get("tailLines") for each in cluster.kubelet.logs[name].requests if "follow" not in each] == ["202"]


async def test_a_successful_pod_whose_sidecar_goes_on_is_deleted_once_its_log_is_archived(cluster):
    name = await cluster.running("done")
    await cluster.writes_outputs(name)
    about = {"image": "example/image:1", "imageID": "", "restartCount": 0, "ready": False}
    states = {"proxy": {"running": {}}, name: {"terminated": {"exitCode": 0}}}
    await cluster.report(name, containerStatuses=[{**about, "name": n, "state": state} for n, state in states.items()])
    await cluster.phase(ActionPhase.SUCCEEDED)
    await cluster.deleted(name)
    assert await cluster.log() == ["done"]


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
    await cluster.archived("working", "terminating")
    await cluster.deleted(name)
    assert await cluster.log() == ["working", "terminating"]


@pytest.mark.parametrize("name_is_reused", [False, True])
@pytest.mark.parametrize("lines", [(), ("working",)])
async def test_a_run_that_is_pruned_in_the_grace_period_leaves_no_log(cluster, lines, name_is_reused):
    name = await cluster.running(*lines)
    await cluster.abort()
    await cluster.database.write(lambda c: remove_record(c, ROOT))
    await cluster.logs.remove(RUN)
    if name_is_reused:
        later = ActionRecord(id=ROOT, created_at=dt.datetime.now(dt.UTC))
        await cluster.database.write(lambda c: insert_record(c, later))
    await cluster.prints(name, "terminating", last=True)
    await cluster.deleted(name)
    await asyncio.gather(*cluster.archive._tasks)
    assert await cluster.storage.list(cluster.storage.join("logs")) == []


async def test_a_log_past_the_limit_keeps_its_start_and_its_end(cluster, monkeypatch):
    monkeypatch.setattr(saving, "PART_BYTES", 30)
    monkeypatch.setattr(saving, "MAX_BYTES", 110)
    await cluster.deleted(await cluster.running(*"abcdef", timeout=1))
    assert await cluster.log() == ["a", DROPPED, "e", "f"]


@pytest.fixture
def small_parts(monkeypatch):
    monkeypatch.setattr(saving, "PART_BYTES", 400)
    monkeypatch.setattr(log_saver, "STORE_SECONDS", 0.05)


def numbered(start, end):
    return [f"line {number}" for number in range(start, end)]


async def test_rotated_lines_are_kept_for_every_reader(cluster, small_parts):
    async def follow():
        return [line.text async for line in cluster.source.read(ROOT, 1, follow=True)]

    name = await cluster.running(*numbered(0, 95))
    await cluster.archived(*numbered(0, 95))
    cluster.kubelet.logs[name].rotate()
    following = asyncio.create_task(follow())
    await cluster.prints(name, *numbered(95, 100))
    await cluster.archived(*numbered(0, 100))
    assert await cluster.log() == numbered(0, 100)
    entries, more = await cluster.source.open(ROOT, 1).page(PageRequest(3, search="line 1"))
    assert ([line.text for _, line in entries], more) == (numbered(17, 20), True)
    await cluster.prints(name, "the end", last=True)
    cluster.kubelet.logs[name].rotate()
    await cluster.writes_outputs(name)
    await cluster.ends(name)
    assert await cluster.log() == await following == [*numbered(0, 100), "the end"]


@pytest.mark.parametrize("rotated", [False, True])
async def test_a_later_leader_goes_on_and_marks_a_gap(cluster, small_parts, rotated):
    name = await cluster.running(*numbered(0, 25))
    await cluster.archived(*numbered(0, 25))
    await cluster.stop()
    await cluster.prints(name, *numbered(25, 30))
    if rotated:
        cluster.kubelet.logs[name].rotate()
    await cluster.prints(name, *numbered(30, 35), last=True)
    cluster.new_engine()
    await cluster.start()
    await cluster.writes_outputs(name)
    await cluster.ends(name)
    await cluster.archived(*numbered(0, 25), *([GAP] if rotated else numbered(25, 30)), *numbered(30, 35))


async def test_a_log_that_cannot_be_followed_is_polled_and_marks_a_gap(cluster, small_parts, monkeypatch):
    for name, value in {"MAX_STREAMS_PER_NODE": 0, "POLL_SECONDS": 0.1, "RESUME_SECONDS": 0.05}.items():
        monkeypatch.setattr(log_saver, name, value)
    name = await cluster.running(*numbered(0, 25))
    await cluster.archived(*numbered(0, 25))
    await cluster.prints(name, *numbered(25, 30))
    await cluster.archived(*numbered(0, 30))
    cluster.kubelet.logs[name].rotate()
    await cluster.prints(name, "later")
    await cluster.archived(*numbered(0, 30), GAP, "later")
    assert not any("follow" in request for request in cluster.kubelet.logs[name].requests)


async def test_an_archive_that_lacks_its_end_is_continued_from_the_pod_or_says_so(cluster, small_parts, monkeypatch):
    monkeypatch.setattr(podlogs, "SETTLE_SECONDS", 0.1)
    name = await cluster.running(*numbered(0, 25))
    await cluster.archived(*numbered(0, 25))
    await cluster.stop()
    await cluster.prints(name, "the end", last=True)
    await cluster.ends(name)
    assert await cluster.log() == [*numbered(0, 25), "the end"]
    del cluster.kubelet.logs[name]
    assert await cluster.log() == [*numbered(0, 25), END_MISSING]


@pytest.mark.parametrize("hangs", [False, True])
async def test_a_broken_store_does_not_block_an_abort_and_gets_the_log_later(cluster, monkeypatch, hangs):
    broken, put = True, cluster.storage.put

    async def unreliable(uri, data):
        if broken:
            await asyncio.sleep(3600 * hangs)
            raise StorageUnavailable("down")
        await put(uri, data)

    monkeypatch.setattr(log_saver, "SECONDS_WHILE_FAILING", 0.3)
    monkeypatch.setattr(log_saver, "BACKOFF", [0.1] * 1000)
    monkeypatch.setattr(cluster.storage, "put", unreliable)
    cluster.archive._limits.failing_until = math.inf
    name = await cluster.running("working")
    await cluster.prints(name, last=True)
    await cluster.abort()
    await cluster.deleted(name)
    broken = False
    await cluster.archived("working")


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
async def test_a_shared_pod_is_split_by_action_without_pruned_ones(cluster, monkeypatch):
    monkeypatch.setattr(log_saver, "STORE_SECONDS", 3600)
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


@pytest.mark.parametrize("kind", [Shared])
async def test_an_action_in_a_shared_pod_is_archived_while_the_pod_goes_on(cluster, monkeypatch):
    monkeypatch.setattr(log_saver, "STORE_SECONDS", 0.05)
    await cluster.storage.put(cluster.storage.join("in", "inputs.pb"), b"")
    node = asyncio.create_task(cluster.kubelet.run())
    try:
        for name in "ab":
            await cluster.begin(name)
        await cluster.until_begun(2)
        for name in "ab":
            id = RUN.action(name)
            cluster.tell(name)
            await cluster.phase(ActionPhase.SUCCEEDED, id)
            await cluster.until(lambda id=id: cluster.logs.available(id, 1), "its log is archived")
            assert sum("attempt 1 started" in line for line in await cluster.log(id)) == 1
        (log,) = cluster.kubelet.logs.values()
        assert not log.ended and len(log.requests) == 1
    finally:
        await cancel(node)
