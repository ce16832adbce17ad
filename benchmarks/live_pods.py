"""`wingbeat serve` with 10,000 live pods beside one with 1,000, on both stores.

One child of a run is brought to Running, and copied with its pod straight into etcd and the database. Each round then
enqueues further children of that run and completes them, while the copies keep running.

A round has 160 of them, and the server uses SQLite.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
import uuid
from pathlib import Path
from typing import Any

import msgspec
from flyteidl2.actions.actions_service_connect import ActionsServiceClient
from flyteidl2.actions.actions_service_pb2 import EnqueueRequest
from flyteidl2.workflow.run_service_connect import RunServiceClient
from flyteidl2.workflow.run_service_pb2 import CreateRunRequest

from benchmarks.processes import peak
from benchmarks.serving import command_spec, folder, run_identifier
from benchmarks.simulated_cluster import (
    ARGUMENTS,
    Patcher,
    api_server,
    for_each,
    until_idle,
    wingbeat,
    writes_of_others,
)
from benchmarks.table import Row
from wingbeat.apps.local.ports import free_port
from wingbeat.database import Database, Records, open_database
from wingbeat.kubernetes import Client, load_credentials
from wingbeat.plugins.pod.watch import PODS
from wingbeat.resources import ActionPhase, RunId, TaskAction
from wingbeat.stores import SqlStore
from wingbeat.stores.kubernetes import TASKACTIONS, RecordReceiver

RUN = RunId("local", "default", "development", "wide")
ORIGINAL = "original"


class Site:
    """One server with its namespace and its SQLite database."""

    database: Database
    pid: int
    start_seconds: float

    def __init__(self, server: Any, client: Client, home: Path, live: int, in_database: bool) -> None:
        self.server, self.client, self.live, self.in_database = server, client, live, in_database
        self.namespace = f"live{live}"
        self.home = home / self.namespace
        self.home.mkdir()
        port = free_port()
        self.endpoint = f"http://127.0.0.1:{port}"
        self.options = [
            *(f"--port={port}", f"--data-port={free_port([port])}", f"--endpoint={self.endpoint}"),
            *(f"--storage={self.home / 'storage'}", f"--data-dir={self.home}", f"--namespace={self.namespace}"),
            *(f"--kubeconfig={server.kubeconfig}", f"--{'' if in_database else 'no-'}database-actions"),
        ]
        self.spec = command_spec()
        self.spec.task_template.container.args.extend(ARGUMENTS.replace("--tgz", "--unchecked").split())
        self.actions = ActionsServiceClient(self.endpoint)

    async def start(self, stack: contextlib.AsyncExitStack) -> None:
        self.server.request("POST", "/api/v1/namespaces", {"metadata": {"name": self.namespace}})
        self.database = await open_database(self.home / "wingbeat.db")
        stack.push_async_callback(self.database.close)
        async with wingbeat(self.home / "log", "serve", *self.options), asyncio.TaskGroup() as tasks:
            patcher = Patcher(self.client, self.namespace, tasks)
            watch = await patcher.start()
            request = CreateRunRequest(task_spec=self.spec, run_id=run_identifier(RUN.run), inputs={})
            await RunServiceClient(self.endpoint).create_run(request)
            await self._run(ORIGINAL)
            watch.cancel()
        await self._copy(patcher.pods[ORIGINAL]["metadata"]["name"])
        begin = time.monotonic()
        self.pid = await stack.enter_async_context(wingbeat(self.home / "log", "serve", *self.options))
        await until_idle(self.pid)
        self.start_seconds = time.monotonic() - begin

    async def _run(self, name: str) -> None:
        base = f"{self.home}/storage/runs/{RUN.run}"
        action = {"action_id": {"run": run_identifier(RUN.run), "name": name}, "parent_action_name": "a0"}
        action |= {"input_uri": f"{base}/inputs.pb", "run_output_base": base, "task": {"spec": self.spec}}
        await self.actions.enqueue(EnqueueRequest(action=action))
        await self._until(name, ActionPhase.RUNNING)

    async def _until(self, name: str, phase: ActionPhase) -> None:
        async with asyncio.timeout(60):
            while (record := await Records(self.database).get(RUN.action(name))).phase is not phase:
                if record.phase.terminal:
                    raise RuntimeError(record)
                await asyncio.sleep(0.1)

    async def _copy(self, pod_name: str) -> None:
        record, store = await Records(self.database).get(RUN.action(ORIGINAL)), SqlStore(self.database)
        pod = (await self.client.request("GET", PODS.path(self.namespace, pod_name))).decode()
        if self.in_database:
            action = msgspec.json.encode(await store.get(record.id)).decode()
        else:
            action = (
                await self.client.request("GET", TASKACTIONS.path(self.namespace, record.id.object_name))
            ).decode()
        action_uid, pod_uid = (json.loads(each)["metadata"]["uid"] for each in (action, pod))
        actions, pods = [], []

        async def copy(number: int) -> None:
            name, uid, new_pod_uid = f"live{number}", str(uuid.uuid4()), str(uuid.uuid4())
            own_record = msgspec.structs.replace(record, id=RUN.action(name))

            def renamed(text: str) -> str:
                return text.replace(ORIGINAL, name).replace(action_uid, uid).replace(pod_uid, new_pod_uid)

            if self.in_database:
                own = msgspec.json.decode(renamed(action), type=TaskAction)
                created = (await store.create(own, record=own_record)).metadata
                await store.patch_status(own.id, own.status, resource_version=created.resource_version)
                uid = created.uid
            else:
                await RecordReceiver(self.database).created(own_record, b"", ())
                actions.append(renamed(action))
            pods.append(renamed(pod))

        await asyncio.gather(*map(copy, range(self.live)))
        store.close()
        self.server.put("pods", map(json.loads, pods))
        self.server.put(f"{TASKACTIONS.group}/{TASKACTIONS.plural}", map(json.loads, actions))

    async def round(self, prefix: str, count: int) -> tuple[float, float]:
        """Milliseconds of CPU and API writes per action."""
        cpu, writes = await until_idle(self.pid), await writes_of_others(self.client)
        async with asyncio.TaskGroup() as tasks:
            patcher = Patcher(self.client, self.namespace, tasks)
            watch = await patcher.start()

            async def one(number: int) -> None:
                await self._run(name := f"{prefix}{number}")
                patcher.finish(name)
                await self._until(name, ActionPhase.SUCCEEDED)

            await for_each(count, one)
            watch.cancel()
        cpu, writes = await until_idle(self.pid) - cpu, await writes_of_others(self.client) - writes
        return cpu / count * 1000, writes / count

    async def check_live(self) -> None:
        """The server must have kept all the copies running, on their own pods."""
        page = json.loads(await self.client.request("GET", PODS.path(self.namespace), query={"limit": "1"}))
        phases = await asyncio.gather(*(Records(self.database).get(RUN.action(f"live{n}")) for n in range(self.live)))
        if page["metadata"]["remainingItemCount"] < self.live or {each.phase for each in phases} != {
            ActionPhase.RUNNING
        }:
            raise RuntimeError(f"the copies did not keep running:\n{(self.home / 'log').read_text()[-3000:]}")


async def _store(server: Any, home: Path, in_database: bool, quick: bool) -> list[Row]:
    sizes, rounds, count = ((1000, 100), 1, 48) if quick else ((10_000, 1000), 5, 160)
    async with Client(load_credentials(server.kubeconfig)) as client, contextlib.AsyncExitStack() as stack:
        large, small = sites = [Site(server, client, home, live, in_database) for live in sizes]
        for site in sites:
            await site.start(stack)
            await site.round("warm", 16)
        cpu, writes = zip(*[await site.round(f"r{n}x", count) for n in range(rounds) for site in sites], strict=True)
        for site in sites:
            await site.check_live()
        what, peer = f"{'database' if in_database else 'CRD'} store, {large.live:,} pods", f"{small.live:,} pods"
        return [
            Row(f"{what}: CPU", "ms/action", [*cpu[::2]], [*cpu[1::2]], peer, "<= 1.3"),
            Row(f"{what}: API writes", "per action", [*writes[::2]], [*writes[1::2]], peer, "<= 1"),
            Row(
                f"{what}: peak memory", "MiB", [peak(large.pid) / 2**20], [peak(small.pid) / 2**20], peer, "< 1024 MiB"
            ),
            Row(f"{what}: restart until idle", "s", [large.start_seconds], [small.start_seconds], peer),
        ]


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    rows = []
    for in_database in (False, True):
        with folder() as home, api_server(home) as server:
            rows += asyncio.run(_store(server, home, in_database, quick))
    return rows, []
