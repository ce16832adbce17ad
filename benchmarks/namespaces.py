"""`wingbeat serve` with its runs spread over 50 project namespaces, beside the same runs in one.

Each round has 300 actions of 50 runs, as simulated pods.
"""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from typing import Any

from flyteidl2.actions.actions_service_pb2 import EnqueueRequest
from flyteidl2.project.project_service_connect import ProjectServiceClient
from flyteidl2.project.project_service_pb2 import CreateProjectRequest
from flyteidl2.workflow.run_service_connect import RunServiceClient
from flyteidl2.workflow.run_service_pb2 import CreateRunRequest

from benchmarks.live_pods import Site
from benchmarks.processes import peak
from benchmarks.serving import folder
from benchmarks.simulated_cluster import Patcher, api_server, for_each, until_idle, wingbeat
from benchmarks.table import Row
from wingbeat.database import Records, open_database
from wingbeat.kubernetes import Client, load_credentials
from wingbeat.resources import ActionId, ActionPhase

RUNS = 50


class Tenants(Site):
    """`live` is the number of projects."""

    async def start(self, stack: contextlib.AsyncExitStack) -> None:
        self.server.request("POST", "/api/v1/namespaces", {"metadata": {"name": self.namespace}})
        self.database = await open_database(self.home / "wingbeat.db")
        stack.push_async_callback(self.database.close)
        (file := self.home / "projects.yaml").write_text("enabled: true")
        options = [*self.options, f"--projects={file}", "--project=p0"]
        self.pid = await stack.enter_async_context(wingbeat(self.home / "log", "serve", *options))
        for number in range(1, self.live):
            await ProjectServiceClient(self.endpoint).create_project(CreateProjectRequest(project={"id": f"p{number}"}))
        for number in range(RUNS):
            request = CreateRunRequest(task_spec=self.spec, run_id=self._run_id(number), inputs={})
            await RunServiceClient(self.endpoint).create_run(request)
            await self._reached(number, "a0", ActionPhase.RUNNING)

    def _run_id(self, number: int) -> dict[str, str]:
        project, name = f"p{number % self.live}", f"r{number % RUNS}"
        return {"org": "local", "project": project, "domain": "development", "name": name}

    async def _reached(self, number: int, action: str, phase: ActionPhase) -> None:
        id = ActionId(*self._run_id(number).values(), action)
        async with asyncio.timeout(60):
            while (record := await Records(self.database).get(id)).phase is not phase:
                if record.phase.terminal:
                    raise RuntimeError(record)
                await asyncio.sleep(0.1)

    async def cost(self, patcher: Patcher, prefix: str, count: int) -> float:
        """Milliseconds of CPU per action."""

        async def one(number: int) -> None:
            name, base = f"{prefix}{number}", f"{self.home}/storage/runs/r{number % RUNS}"
            action = {"action_id": {"run": self._run_id(number), "name": name}, "parent_action_name": "a0"}
            action |= {"input_uri": f"{base}/inputs.pb", "run_output_base": base, "task": {"spec": self.spec}}
            await self.actions.enqueue(EnqueueRequest(action=action))
            await self._reached(number, name, ActionPhase.RUNNING)
            patcher.finish(name)
            await self._reached(number, name, ActionPhase.SUCCEEDED)

        before = await until_idle(self.pid)
        await for_each(count, one)
        return (await until_idle(self.pid) - before) / count * 1000


async def _compare(server: Any, home: Path, rounds: int) -> list[Row]:
    async with (
        Client(load_credentials(server.kubeconfig)) as client,
        contextlib.AsyncExitStack() as stack,
        asyncio.TaskGroup() as tasks,
    ):
        patcher = Patcher(client, "", tasks)
        watch = await patcher.start()
        sites = [Tenants(server, client, home, count, True) for count in (RUNS, 1)]
        for site in sites:
            await site.start(stack)
            await site.cost(patcher, "warm", RUNS)
        cpu = [await site.cost(patcher, f"r{n}x", 6 * RUNS) for n in range(rounds) for site in sites]
        watch.cancel()
        many, one = ([peak(site.pid) / 2**20] for site in sites)
    return [
        Row(f"{RUNS} namespaces: CPU", "ms/action", cpu[::2], cpu[1::2], "one namespace", "<= 1.2"),
        Row(f"{RUNS} namespaces: peak memory", "MiB", many, one, "one namespace", "< 512 MiB"),
    ]


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    with folder() as home, api_server(home) as server:
        return asyncio.run(_compare(server, home, 1 if quick else 5)), []
