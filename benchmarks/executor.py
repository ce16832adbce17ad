"""What an action costs `wingbeat controller`, beside the released versions on the same API server.

TaskActions are created as by Flyte's control plane, 16 at a time. A pod succeeds once its action is reported as
running. Events go to a stub that accepts all.
"""

from __future__ import annotations

import asyncio
import itertools
import subprocess
from pathlib import Path
from typing import Any

from aiohttp import web
from tests.compatibility.releases import COMMITS

from benchmarks.engine import action_of
from benchmarks.processes import peak
from benchmarks.serving import command_spec, folder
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
from wingbeat.engine import finalized
from wingbeat.kubernetes import Client, follow, list_page, load_credentials
from wingbeat.resources import PluginPhase, RunId
from wingbeat.stores.kubernetes.objects import TASKACTIONS, creation, decode

NAMES = itertools.count()
MEASURES = (
    ("API writes", "per action"),
    ("calls to the events service", "per action"),
    ("CPU", "ms/action"),
    ("peak memory", "MiB"),
)
TARGETS = {"0.1.0": ("<= 5 writes", "<= 1 call", "<= 0.9", ""), "0.3.0": ("", "", "<= 1.35", "")}
"""By release, for each of MEASURES. Those for CPU only guard against a slowdown."""


async def _drive(client: Client, namespace: str, storage: Path, count: int) -> None:
    template = command_spec().task_template
    template.container.args.extend(ARGUMENTS.split())
    path, done = TASKACTIONS.path(namespace), set()

    async def create(number: int) -> None:
        action, _ = action_of(RunId("local", "default", "development", namespace), f"c{number}")
        action.metadata.finalizers = []
        action.spec.task_template = template.SerializeToString()
        action.spec.input_uri, action.spec.run_output_base = f"{storage}/inputs.pb", f"{storage}/{namespace}"
        await client.request("POST", path, body=creation(action, action.metadata.name, namespace))

    async with asyncio.timeout(600), asyncio.TaskGroup() as tasks:
        patcher = Patcher(client, namespace, tasks)
        watch = await patcher.start()
        version = (await list_page(client, path)).version
        tasks.create_task(for_each(count, create))
        async for change in follow(client, path, version):
            if change.type == "BOOKMARK":
                continue
            action, _ = decode(change.object)
            if action.status.error_state:
                raise RuntimeError(action.status.error_state)
            if action.status.plugin_phase == PluginPhase.RUNNING.wire_name:
                patcher.finish(action.id.action)
            if finalized(action):
                done.add(action.id)
            if len(done) == count:
                break
        watch.cancel()


async def one_round(server: Any, home: Path, count: int, source: Path | None) -> list[float]:
    namespace, calls = f"round{next(NAMES)}", 0
    server.request("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})

    async def record(request: web.BaseRequest) -> web.Response:
        nonlocal calls
        calls += 1
        await request.read()
        return web.Response(content_type="application/proto")

    stub = web.ServerRunner(web.Server(record, access_log=None))
    await stub.setup()
    await web.TCPSite(stub, "127.0.0.1", 0).start()
    storage = home / "storage"
    options = [f"--storage={storage}", f"--endpoint=http://127.0.0.1:{stub.addresses[0][1]}", "--port=0"]
    options += [f"--namespace={namespace}", f"--kubeconfig={server.kubeconfig}"]
    async with (
        Client(load_credentials(server.kubeconfig)) as client,
        wingbeat(home / "log", "controller", *options, source=source) as pid,
    ):
        cpu, writes = await until_idle(pid), await writes_of_others(client)
        await _drive(client, namespace, storage, count)
        cpu, writes = await until_idle(pid) - cpu, await writes_of_others(client) - writes
        memory = peak(pid) / 2**20
    await stub.cleanup()
    return [writes / count, calls / count, cpu / count * 1000, memory]


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    count, rounds = (200, 1) if quick else (500, 5)
    results: dict[str, list[list[float]]] = {"": [], **{release: [] for release in TARGETS}}
    with folder() as home:
        for release in TARGETS:
            command = ["git", "archive", f"--prefix={release}/", COMMITS[release], "src"]
            archive = subprocess.run(command, cwd=Path(__file__).parents[1], capture_output=True)
            if archive.returncode:
                return [], [f"NOT RUN: this checkout lacks the commit of {release}"]
            subprocess.run(["tar", "x"], input=archive.stdout, cwd=home, check=True)
        with api_server(home) as server:
            for release in list(results) * rounds:
                source = home / release / "src" if release else None
                results[release].append(asyncio.run(one_round(server, home, count, source)))
    return [
        Row(*what, [each[at] for each in results[""]], [each[at] for each in results[release]], release, targets[at])
        for release, targets in TARGETS.items()
        for at, what in enumerate(MEASURES)
    ], []
