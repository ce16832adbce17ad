"""The engine with its TaskActions on a real API server: actions a second, and what each costs the server."""

from __future__ import annotations

import asyncio
import datetime as dt
import json
import sys
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from benchmarks.engine import Rig, action_of
from benchmarks.processes import peak
from benchmarks.table import Row
from wingbeat.control.workflow.feed import Feed
from wingbeat.database import open_database
from wingbeat.engine import Controller, Policy, finalized, utc_now
from wingbeat.engine.collector import completed_time
from wingbeat.execution import TaskExecutionContext
from wingbeat.kubernetes import Client, list_page, load_credentials
from wingbeat.plugins import PluginRegistry, Transition
from wingbeat.resources import ActionId, Condition, PluginPhase, RunId, TaskActionStatus
from wingbeat.resources.crd import definition
from wingbeat.resources.taskaction import LABEL_COMPLETED_TIME, LABEL_TERMINATION_STATUS
from wingbeat.server.kubernetes.cluster import COALESCE_RUNS, COALESCE_STARTS
from wingbeat.server.local.app import configure_logging
from wingbeat.server.wiring import context_builder
from wingbeat.stores import Informer
from wingbeat.stores.kubernetes import TASKACTIONS, KubernetesStore, RecordReceiver
from wingbeat.stores.kubernetes.objects import creation, status_patch

sys.path.append(str(Path(__file__).parents[1] / "scripts"))

AS_IN_SHARED_PODS = {PluginPhase.RUNNING: 0.0, PluginPhase.SUCCESS: 0.01}
AS_IN_PODS = {PluginPhase.INITIALIZING: 0.3, PluginPhase.RUNNING: 1.0, PluginPhase.SUCCESS: 3.0}
"""Seconds after which a pod of a short task comes to each phase, on a node that has its image."""


class Played:
    """Tasks without pods: of each the engine is told what it would be told, when it would be. The parent of them all
    runs on."""

    id = "played"
    task_types = ("python",)
    state_version = 1

    def __init__(self, phases: Mapping[PluginPhase, float]) -> None:
        self.phases = phases
        self.requeue: Callable[[ActionId], None]
        self._reached: dict[ActionId, PluginPhase] = {}

    def _reach(self, id: ActionId, phase: PluginPhase) -> None:
        self._reached[id] = phase
        self.requeue(id)

    async def handle(self, context: TaskExecutionContext) -> Transition:
        if context.state is None:
            alone = self.phases is AS_IN_PODS  # its name needs no write, a place in a shared pod does
            self._reached[context.id] = PluginPhase.QUEUED
            for phase, seconds in self.phases.items():
                if context.depth or phase is not PluginPhase.SUCCESS:
                    asyncio.get_running_loop().call_later(seconds, self._reach, context.id, phase)
            return Transition(phase=PluginPhase.QUEUED, state={"v": 1}, again=not alone, can_wait=alone)
        return Transition(phase=self._reached[context.id], output_uri=context.paths.prefix, can_wait=True)

    async def abort(self, context: TaskExecutionContext) -> None:
        return None

    async def finalize(self, context: TaskExecutionContext) -> None:
        return None


class ClusterRig(Rig):
    """The same, but for the store."""

    def __init__(self, home: Path, client: Client) -> None:
        self.played = Played(AS_IN_SHARED_PODS)
        super().__init__(home, self.played)
        self.client = client

    async def __aenter__(self) -> ClusterRig:
        self.db = await open_database(self._home / "wingbeat.db")
        self.store = KubernetesStore(self.client, RecordReceiver(self.db), namespace="flyte")  # type: ignore[assignment]
        build = context_builder(root="/bench", raw_data_prefix="/bench/raw")
        policy = Policy(gather_starts=COALESCE_STARTS, gather_runs=COALESCE_RUNS)
        self.controller = Controller(self.store, PluginRegistry([self._plugin]), build, policy=policy)
        self.played.requeue = self.controller.requeue
        await self.controller.start()
        self.feed = Feed(self.db)
        self.feed.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.feed.close()
        await self.controller.stop()
        await self.store.close()  # type: ignore[func-returns-value]
        await self.db.close()


def finished(namespace: str, count: int, ended: dt.datetime) -> Iterator[Any]:
    """`count` TaskActions that have ended then, in runs of 1,000, as the API server keeps what the engine leaves."""
    done = TaskActionStatus(conditions=[Condition(type="Succeeded", status="True", reason="Completed")])
    done.conditions[0].last_transition_time = ended
    told = json.loads(status_patch(done, "", []))["status"]
    status = {key: value for key, value in told.items() if value is not None}
    for first in range(0, count, 1000):
        run, parent = RunId("local", "default", "development", f"old{first // 1000}"), None
        for number in range(min(count - first, 1000)):
            action, _ = action_of(run, f"c{number}" if parent else "a0", parent)
            action.metadata.labels[LABEL_TERMINATION_STATUS] = "terminated"
            action.metadata.labels[LABEL_COMPLETED_TIME] = completed_time(ended)
            action.metadata.uid = str(uuid.uuid4())
            kept = json.loads(creation(action, action.metadata.name, namespace))
            created = ended.astimezone(dt.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
            kept["metadata"] |= {"uid": action.metadata.uid, "generation": 1, "creationTimestamp": created}
            yield kept | {"status": status}
            parent = parent or action


async def _seen(informer: Informer, check: Callable[[], bool]) -> None:
    """Wait until the engine knows that `check` holds."""
    changed = asyncio.Event()
    informer.add_handler(lambda old, new: changed.set())
    while not check():
        changed.clear()
        await changed.wait()


async def _requests(
    rig: ClusterRig, phases: Mapping[PluginPhase, float], count: int, *, ours: bool = True
) -> tuple[float, float]:
    """Writes and reads for each of `count` actions, until nothing is left to do for them, beside the write that creates
    it; `ours`: with the finalizer that our control plane gives it."""
    rig.played.phases = phases
    parent = await rig.root(f"requests{'-ours' if ours else ''}-{len(phases)}")
    informer = rig.controller.informer
    runs = PluginPhase.RUNNING.wire_name
    await _seen(informer, lambda: (it := informer.get(parent.id)) is not None and it.status.plugin_phase == runs)
    # Otherwise the last writes of earlier rounds would be counted.
    await _seen(informer, lambda: all(finalized(each) for each in informer.items() if each.terminal))
    before = rig.client.requests.copy()

    async def create(number: int) -> None:
        action, record = action_of(parent.id.run_id, f"c{number}", parent)
        if not ours:
            action.metadata.finalizers = []
        await rig.store.create(action, record=record, spec=b"spec")

    await asyncio.gather(*map(create, range(count)))
    await _seen(informer, lambda: sum(map(finalized, informer.children(parent.id))) == count)
    sent = {method: number - before.get(method, 0) for method, number in rig.client.requests.items()}
    reads = sent.pop("GET", 0)
    return sum(sent.values()) / count - 1, reads / count


async def _actions(home: Path, kubeconfig: Path, quick: bool) -> list[Row]:
    count, rounds, burst = (200, 2, 500) if quick else (1000, 3, 5000)
    rates, reconciles, cpu = [], [], []
    async with Client(load_credentials(kubeconfig)) as client, ClusterRig(home, client) as rig:
        await rig.many("warm", 50)
        for round in range(rounds):
            used, looked = time.process_time(), rig.controller.reconciles
            seconds = await rig.many(f"many{round}", count)
            rates.append(count / seconds)
            reconciles.append((rig.controller.reconciles - looked) / seconds)
            cpu.append((time.process_time() - used) / count * 1000)
        short, _ = await _requests(rig, AS_IN_SHARED_PODS, 200)
        pod, reads = await _requests(rig, AS_IN_PODS, 200)
        elsewhere, _ = await _requests(rig, AS_IN_PODS, 200, ours=False)
        rig.played.phases = AS_IN_SHARED_PODS
        at_once = await rig.many("burst", burst, side_by_side=burst)
    return [
        Row("create to seen as done", "actions/s", rates),
        Row("reconciles", "/s", reconciles),
        Row("writes for a task in a pod of its own", "per action", [pod]),
        Row("the same, its TaskAction made by Flyte", "per action", [elsewhere]),
        Row("writes for a short one in a shared pod", "per action", [short]),
        Row("reads, the creation included", "per action", [reads]),
        Row("CPU, engine and creators", "ms/action", cpu),
        Row(f"{burst:,} created at once, until all are done", "s", [at_once]),
    ]


async def _objects(home: Path, kubeconfig: Path, count: int) -> list[Row]:
    """A controller of its own beside `count` finished actions; then they are collected."""
    async with Client(load_credentials(kubeconfig)) as client:
        memory, _ = await _controller(home, kubeconfig, "--gc-ttl=100000")
        _, seconds = await _controller(home, kubeconfig, "--gc-ttl=3600", empties=client)
    return [
        Row(f"peak memory of a controller with {count:,} objects", "MiB", [memory], target="< 400"),
        Row(f"{count:,} finished actions collected, with its start", "s", [seconds]),
    ]


async def _empty(client: Client) -> bool:
    return not (await list_page(client, TASKACTIONS.path("old"), limit=1)).items


async def _controller(
    home: Path, kubeconfig: Path, *options: str, empties: Client | None = None
) -> tuple[float, float]:
    """Run one until it works, or until no object is left: its peak memory in MiB, and the seconds."""
    command = [sys.executable, "-m", "wingbeat.cli", "controller", "--no-lease", "--host=127.0.0.1", "--port=0"]
    place = [f"--storage={home / 'storage'}", "--endpoint=http://127.0.0.1:9", "--namespace=old"]
    begin = time.monotonic()
    with (home / "controller.log").open("w+b") as log:
        command += [*place, f"--kubeconfig={kubeconfig}", *options]
        process = await asyncio.create_subprocess_exec(*command, stdout=log, stderr=log)
        try:
            while b"working" not in Path(log.name).read_bytes() or (empties and not await _empty(empties)):
                assert process.returncode is None, Path(log.name).read_text()
                await asyncio.sleep(0.5)
            return peak(process.pid) / 2**20, time.monotonic() - begin
        finally:
            process.terminate()
            await process.wait()


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    from kubernetes_server import ApiServer, built

    configure_logging("warning", "json")
    programs = built()
    if programs is None:
        return [], ["NOT RUN: no API server is built here: python scripts/kubernetes_server.py build"]
    with (
        tempfile.TemporaryDirectory(prefix="wingbeat-bench-") as name,
        ApiServer(Path(name) / "server", programs) as server,
    ):
        server.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition())
        server.request("POST", "/api/v1/namespaces", {"metadata": {"name": "flyte"}})
        time.sleep(2)  # until the new resource is served
        rows = asyncio.run(_actions(Path(name), server.kubeconfig, quick))
        count = 1000 if quick else 10_000
        server.request("POST", "/api/v1/namespaces", {"metadata": {"name": "old"}})
        server.put(
            f"{TASKACTIONS.group}/{TASKACTIONS.plural}", finished("old", count, utc_now() - dt.timedelta(hours=2))
        )
        return rows + asyncio.run(_objects(Path(name), server.kubeconfig, count)), []
