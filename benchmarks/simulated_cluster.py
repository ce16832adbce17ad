"""A real API server whose pods never run: a status patcher takes the place of the scheduler and the kubelets."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import msgspec

from benchmarks.processes import cpu_seconds
from wingbeat.engine import utc_now
from wingbeat.kubernetes import Client, follow, list_page
from wingbeat.kubernetes.client import MERGE
from wingbeat.plugins.pod.watch import PODS
from wingbeat.resources.crd import definition

sys.path.append(str(Path(__file__).parents[1] / "scripts"))

ARGUMENTS = (
    "a0 --outputs-path {{.outputPrefix}} --inputs {{.input}} --version v1 --raw-data-path {{.rawOutputDataPrefix}} "
    "--checkpoint-path {{.checkpointOutputPrefix}} --prev-checkpoint {{.prevCheckpointPrefix}} --run-name {{.runName}} "
    "--name {{.actionName}} --tgz s3://bucket/uploads/default/development/code.tar.gz --dest . "
    "--resolver flyte._internal.resolvers.default.DefaultTaskResolver mod work instance step"
)
"""A command line like those of the SDK."""
AT_ONCE = 16
_WRITES = re.compile(
    r'^apiserver_request_total\{.*,resource="(?:pods|taskactions|events)".*verb="(?:POST|PUT|PATCH|DELETE)".*\} (\S+)$',
    re.MULTILINE,
)


@contextlib.contextmanager
def api_server(home: Path) -> Iterator[Any]:
    from kubernetes_server import ApiServer, build

    with ApiServer(home / "api", build()) as server:
        server.define(definition())
        yield server


@contextlib.asynccontextmanager
async def wingbeat(log: Path, *arguments: str, source: Path | None = None) -> AsyncIterator[int]:
    """Runs a command, from another `source` folder if given. Yields its pid once the engine works."""
    command = [sys.executable, "-m", "wingbeat.cli", *arguments, "--no-lease", "--host=127.0.0.1"]
    env = {**os.environ, "PYTHONPATH": str(source or "")}
    with log.open("wb") as output:
        process = await asyncio.create_subprocess_exec(*command, stdout=output, stderr=output, env=env)
    try:
        while '"working"' not in log.read_text():
            if process.returncode is not None:
                raise RuntimeError(log.read_text()[-3000:])
            await asyncio.sleep(0.1)
        yield process.pid
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.terminate()
        await process.wait()


async def until_idle(pid: int) -> float:
    """Waits until the process uses almost no CPU, and returns its total."""
    before = -1.0
    async with asyncio.timeout(600):
        while (used := cpu_seconds(pid)) - before > 0.025:
            before = used
            await asyncio.sleep(0.5)
    return used


async def writes_of_others(client: Client) -> float:
    """Writes of pods, TaskActions and events as the API server counts them, without those of `client`."""
    total = sum(map(float, _WRITES.findall((await client.request("GET", "/metrics")).decode())))
    return total - sum(count for method, count in client.requests.items() if method != "GET")


async def for_each(count: int, step: Callable[[int], Awaitable[object]]) -> None:
    numbers = iter(range(count))

    async def work() -> None:
        for number in numbers:
            await step(number)

    await asyncio.gather(*(work() for _ in range(AT_ONCE)))


class Patcher:
    """Sets each new pod Running, and Succeeded on request."""

    def __init__(self, client: Client, namespace: str, tasks: asyncio.TaskGroup) -> None:
        self._client, self._namespace, self._tasks = client, namespace, tasks
        self.pods: dict[str, Any] = {}
        """The running ones, by the name of their action."""

    async def start(self) -> asyncio.Task[None]:
        page = await list_page(self._client, PODS.path(self._namespace), limit=1)
        return self._tasks.create_task(self._follow(page.version))

    async def _follow(self, version: str) -> None:
        async for change in follow(self._client, PODS.path(self._namespace), version):
            if change.type == "ADDED":
                pod = msgspec.json.decode(change.object)
                self.pods[pod["metadata"]["labels"]["flyte.org/action"]] = pod
                self._patch(pod, "Running", {"running": {"startedAt": _now()}})

    def finish(self, action: str) -> None:
        if pod := self.pods.pop(action, None):
            args = pod["spec"]["containers"][0]["args"]
            outputs = Path(args[args.index("--outputs-path") + 1].removeprefix("file://"))
            outputs.mkdir(parents=True, exist_ok=True)
            (outputs / "outputs.pb").write_bytes(b"")
            self._patch(pod, "Succeeded", {"running": None, "terminated": {"exitCode": 0, "finishedAt": _now()}})

    def _patch(self, pod: Any, phase: str, state: Any) -> None:
        name = pod["spec"]["containers"][0]["name"]
        container = {"name": name, "image": "any", "imageID": "", "restartCount": 0, "ready": True, "state": state}
        body = json.dumps({"status": {"phase": phase, "containerStatuses": [container]}}).encode()
        path = PODS.path(pod["metadata"]["namespace"], pod["metadata"]["name"], "status")
        self._tasks.create_task(self._client.request("PATCH", path, body=body, content_type=MERGE))


def _now() -> str:
    return utc_now().strftime("%Y-%m-%dT%H:%M:%SZ")
