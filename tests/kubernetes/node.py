"""A node for tests: runs the primary container's command of each pod as a process here, and reports as a kubelet does.

    python tests/kubernetes/node.py KUBECONFIG NAMESPACE

No image, no isolation: what it shows is that a pod's command and variables are what the SDK's runtime needs.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import datetime as dt
import itertools
import json
import os
import signal
import sys
import tempfile
from pathlib import Path
from typing import Any

from wingbeat.kubernetes import ApiError, Client, follow, list_page, load_credentials

MERGE = "application/merge-patch+json"


def _now() -> str:
    return dt.datetime.now(dt.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class Log:
    """What a container has printed, each line with its time; it grows until the container has ended."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.ended = False
        self.requests: list[dict[str, str]] = []
        self.news = asyncio.Condition()
        self.rotated = 0
        """So many lines are in files that a new request does not get."""

    def rotate(self) -> None:
        self.rotated = len(self.lines)

    async def fill(self, stream: asyncio.StreamReader) -> None:
        async for line in stream:
            async with self.news:
                self.lines.append(f"{dt.datetime.now(dt.UTC).isoformat()[:-6]}000Z {line.decode(errors='replace')}")
                self.news.notify_all()
        async with self.news:
            self.ended = True
            self.news.notify_all()

    @property
    def tail(self) -> str:
        return "".join(line.partition(" ")[2] for line in self.lines)[-2000:]


class Node:
    def __init__(self, client: Client, namespace: str, name: str = "") -> None:
        """With a name, pods are bound to it: one that is deleted stays until its process has ended."""
        self._name = name
        self._client = client
        self._path = f"/api/v1/namespaces/{namespace}/pods"
        self._running: dict[str, asyncio.Task[None]] = {}
        self._ending: set[asyncio.Task[None]] = set()
        self._numbers = itertools.count(1)
        self.logs: dict[str, Log] = {}
        """By the name of the pod."""
        self.tells_ends = asyncio.Event()
        self.tells_ends.set()

    async def run(self) -> None:
        try:
            page = await list_page(self._client, self._path)
            for each in page.items:
                self._take(json.loads(bytes(each)))
            async for change in follow(self._client, self._path, page.version):
                if change.type != "BOOKMARK":
                    self._take(json.loads(bytes(change.object)), gone=change.type == "DELETED")
        finally:
            for task in self._running.values():
                task.cancel()
            await asyncio.gather(*self._running.values(), *self._ending, return_exceptions=True)

    def _take(self, pod: Any, *, gone: bool = False) -> None:
        uid = pod["metadata"]["uid"]
        if gone or "deletionTimestamp" in pod["metadata"]:
            if task := self._running.pop(uid, None):
                # A container's first process takes no notice of a SIGTERM that it does not handle.
                grace = 0 if gone or not self._name else pod["metadata"].get("deletionGracePeriodSeconds", 0)
                asyncio.get_running_loop().call_later(grace, task.cancel)
                self._ending.add(task)
        elif (
            uid not in self._running
            and pod["status"].get("phase") == "Pending"
            and "schedulingGates" not in pod["spec"]
        ):
            self._running[uid] = asyncio.create_task(self._container(pod))

    async def _value(self, variable: Any, fields: dict[str, str]) -> str:
        source = variable.get("valueFrom", {})
        if secret := source.get("secretKeyRef"):
            path = f"{self._path.removesuffix('pods')}secrets/{secret['name']}"
            data = json.loads(await self._client.request("GET", path))["data"]
            return base64.b64decode(data[secret["key"]]).decode()
        return fields[source["fieldRef"]["fieldPath"]] if source else variable.get("value", "")

    async def _container(self, pod: Any) -> None:
        name = pod["metadata"]["name"]
        container = pod["spec"]["containers"][0]
        if self._name and not pod["spec"].get("nodeName"):
            target = {"kind": "Node", "name": self._name}
            body = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}, "target": target}
            await self._client.request("POST", f"{self._path}/{name}/binding", body=body)
            pod["spec"]["nodeName"] = self._name
        # Others may run the same tests on this computer.
        address = f"127.{os.getpid() >> 8 & 255}.{os.getpid() & 255}.{next(self._numbers) % 253 + 2}"
        fields = {"metadata.name": name, "status.podIP": address}
        variables = {each["name"]: await self._value(each, fields) for each in container["env"]}
        program, *words = [*container.get("command", []), *container.get("args", [])]
        begin, log = _now(), Log()
        self.logs[name] = log
        with tempfile.TemporaryDirectory() as folder:
            process = await asyncio.create_subprocess_exec(
                str(Path(sys.executable).parent / program),
                *words,
                cwd=folder,
                env={"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": folder, **variables},
                stdout=asyncio.subprocess.PIPE,
                stderr=asyncio.subprocess.STDOUT,
                limit=1 << 20,
                start_new_session=True,
            )
            assert process.stdout is not None
            try:
                await self._report(name, container, "Running", {"running": {"startedAt": begin}}, podIP=address)
                await log.fill(process.stdout)
                code = await process.wait()
            finally:
                if process.returncode is None:
                    with contextlib.suppress(ProcessLookupError):  # A container's processes end with its first.
                        os.killpg(process.pid, signal.SIGKILL)
                    await process.wait()
                    told = {"exitCode": 137, "reason": "Error", "startedAt": begin, "finishedAt": _now()}
                    with contextlib.suppress(ApiError):
                        await self._report(name, container, "Failed", {"terminated": told})
                    await self._let_go(name)
        print(name, "ended with", code, "\n" + log.tail, flush=True)
        told = {"exitCode": code, "startedAt": begin, "finishedAt": _now(), "message": log.tail if code else ""}
        told["reason"] = "Error" if code else "Completed"
        await self.tells_ends.wait()
        await self._report(name, container, "Failed" if code else "Succeeded", {"terminated": told})
        await self._let_go(name)

    async def _let_go(self, name: str) -> None:
        """The API server waits for the word of a pod's own node."""
        with contextlib.suppress(ApiError):
            pod = json.loads(await self._client.request("GET", f"{self._path}/{name}"))
            if "deletionTimestamp" in pod["metadata"]:
                await self._client.request("DELETE", f"{self._path}/{name}", body={"gracePeriodSeconds": 0})

    async def _report(self, name: str, container: Any, phase: str, state: Any, **more: str) -> None:
        status = {"name": container["name"], "image": container["image"], "imageID": "", "restartCount": 0}
        status |= {"ready": phase == "Running", "state": state}
        body = {"status": {"phase": phase, "containerStatuses": [status], **more}}
        await self._client.request("PATCH", f"{self._path}/{name}/status", body=body, content_type=MERGE)


async def main(kubeconfig: str, namespace: str) -> None:
    async with Client(load_credentials(kubeconfig)) as client:
        await Node(client, namespace).run()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
