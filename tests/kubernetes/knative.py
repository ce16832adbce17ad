"""Knative for tests, where the real one is not built: makes revisions of Services and a pod for each, tells what became
of them, and leads requests (on paper) to the newest one that was ready. Never scales.

Its resources are the real ones, so the API server holds both sides to their schemas.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
from functools import partial
from typing import Any

import msgspec

from wingbeat.apps.knative.backend import KnativeBackend
from wingbeat.apps.knative.objects import (
    GROUP,
    INITIAL,
    NO_ACCOUNT,
    OWNER,
    PODS,
    PRIVATE,
    REVISIONS,
    SERVICES,
    VISIBILITY,
)
from wingbeat.apps.local.ports import free_port
from wingbeat.kubernetes import ApiError, Client, ObjectCache, Resource

MERGE = "application/merge-patch+json"
DOMAIN = "apps.example.com"
SINCE = {"lastTransitionTime": "2026-01-01T00:00:00Z"}
GENERATION, TEMPLATE = f"{GROUP}/configurationGeneration", "tests/template"


class _Metadata(msgspec.Struct):
    name: str
    resource_version: str


class Thing:
    """An object as it is."""

    def __init__(self, raw: msgspec.Raw) -> None:
        self.body: Any = json.loads(bytes(raw))
        about = self.body["metadata"]
        self.metadata = _Metadata(about["name"], about["resourceVersion"])
        self.name: str = about["name"]
        self.labels: dict[str, str] = about.get("labels") or {}
        self.notes: dict[str, str] = about.get("annotations") or {}
        self.status: Any = self.body.get("status") or {}
        self.going = "deletionTimestamp" in about

    def is_(self, type: str) -> str:
        found = [each["status"] for each in self.status.get("conditions", []) if each["type"] == type]
        return found[0] if found else "Unknown"


class Reconciled(KnativeBackend):
    """Repeats the last `apply` or `stop` while that is unfinished, as the app reconciler does."""

    async def start(self) -> None:
        await super().start()
        self._last: dict[Any, Any] = {}
        self._lock = asyncio.Lock()
        self._tasks.append(asyncio.create_task(self._repeat()))

    async def apply(self, revision: Any) -> None:
        await self._perform(revision.app, partial(super().apply, revision))

    async def stop(self, app: Any) -> None:
        await self._perform(app, partial(super().stop, app))

    async def _perform(self, app: Any, call: Any) -> None:
        async with self._lock:
            self._last[app] = call
            await call()

    async def _repeat(self) -> None:
        async for app in self.changes():
            async with self._lock:
                if (await self.observe(app)).unfinished:
                    await self._last[app]()


class Knative:
    def __init__(self, client: Client, namespace: str, node: str, *, any_port: bool = False) -> None:
        self._any_port = any_port
        self._client = client
        self._namespace = namespace
        self._node = node
        self._news = asyncio.Event()
        self._services, self._revisions, self._pods = (
            ObjectCache(client, kind.path(namespace), Thing, labels=labels, changed=lambda *_: self._news.set())
            for kind, labels in ((SERVICES, ""), (REVISIONS, OWNER), (PODS, OWNER))
        )

    async def run(self) -> None:
        caches = [self._services, self._revisions, self._pods]
        tasks = [asyncio.create_task(cache.run()) for cache in caches]
        try:
            for cache in caches:
                await cache.synced.wait()
            while True:
                self._news.clear()
                for service in list(self._services.items()):
                    # What changed meanwhile comes again.
                    with contextlib.suppress(ApiError):
                        await self._sync(service)
                await self._collect()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(0.5):
                        await self._news.wait()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _sync(self, service: Thing) -> None:
        name, template = service.name, service.body["spec"]["template"]
        revisions = sorted(
            (each for each in self._revisions.items() if each.labels[OWNER] == name),
            key=lambda each: int(each.labels[GENERATION]),
        )
        digest = hashlib.sha256(json.dumps(template, sort_keys=True).encode()).hexdigest()
        made = int(service.notes.get("tests/made", "0"))
        if made == 0 or service.notes.get(TEMPLATE) != digest:
            await self._revise(service, template, made + 1)
            about = {"annotations": {TEMPLATE: digest, "tests/made": str(made + 1)}}
            await self._patch(SERVICES, name, {"metadata": about})
            return
        for revision in revisions:
            await self._run(revision)
        ready = [each for each in revisions if each.is_("Ready") == "True"]
        newest = revisions[-1].is_("Ready") if revisions else "False"
        routes = "True" if ready else newest
        states = {"ConfigurationsReady": newest, "Ready": newest if newest != "True" else routes, "RoutesReady": routes}
        conditions = [{"type": type, "status": status, **SINCE} for type, status in states.items()]
        status: Any = {"conditions": conditions, "observedGeneration": service.body["metadata"]["generation"]}
        if revisions:
            status["latestCreatedRevisionName"] = revisions[-1].name
        targets = [{"revisionName": each.name, "percent": 100, "latestRevision": True} for each in ready[-1:]]
        if any("revisionName" in each for each in service.body["spec"].get("traffic") or ()):
            targets = service.body["spec"]["traffic"]
        if targets and _named(targets) <= {x.name for x in ready}:
            host = f"{name}.{self._namespace}.svc.cluster.local" if VISIBILITY in service.labels else f"{name}.{DOMAIN}"
            status |= {"url": f"http://{host}", "latestReadyRevisionName": ready[-1].name, "traffic": targets}
        if any(service.status.get(key) != value for key, value in status.items()):
            await self._patch(SERVICES, name, {"status": status}, "status")
        for old in [each for each in revisions if ready and each not in (ready[-1], revisions[-1])]:
            if old.name not in _named(targets):
                await self._end_pod(old.name)

    async def _revise(self, service: Thing, template: Any, generation: int) -> None:
        about = template.get("metadata") or {}
        labels = {**(about.get("labels") or {}), OWNER: service.name, GENERATION: str(generation)}
        owner = {"apiVersion": SERVICES.api_version, "kind": "Service", "name": service.name}
        body = {
            "apiVersion": REVISIONS.api_version,
            "kind": "Revision",
            "metadata": {
                "name": f"{service.name}-{generation:05d}",
                "labels": labels,
                "annotations": about.get("annotations") or {},
                "ownerReferences": [{**owner, "uid": service.body["metadata"]["uid"]}],
            },
            "spec": template["spec"],
        }
        with contextlib.suppress(ApiError):
            await self._client.request("POST", REVISIONS.path(self._namespace), body=body)

    async def _run(self, revision: Thing) -> None:
        if revision.is_("Ready") != "Unknown" or revision.body["spec"].get("serviceAccountName") == NO_ACCOUNT:
            return
        told = {"type": "Ready", "status": "True", **SINCE}
        if revision.notes.get(INITIAL) != "0":
            pod = self._pods.get(revision.name)
            if pod is None:
                await self._start_pod(revision)
                return
            state = (pod.status.get("containerStatuses") or [{}])[0].get("state", {})
            if ended := state.get("terminated"):
                said = f"Container failed with: {ended.get('message', '')}"
                told |= {"status": "False", "reason": f"ExitCode{ended['exitCode']}", "message": said}
            elif "running" not in state or not await _answers(int(pod.notes["tests/port"])):
                return
        await self._patch(REVISIONS, revision.name, {"status": {"conditions": [told]}}, "status")

    async def _start_pod(self, revision: Thing) -> None:
        spec = json.loads(json.dumps(revision.body["spec"]))
        own = spec["containers"][0]
        for name in ("readinessProbe", "livenessProbe"):
            own.pop(name, None)  # Knative's own container asks
        declared = [port["containerPort"] for port in own.get("ports") or []]
        port = declared[0] if declared and not self._any_port else free_port()
        own["env"] = [*own.get("env", []), {"name": "PORT", "value": str(port)}]
        for name in ("timeoutSeconds", "containerConcurrency", "responseStartTimeoutSeconds"):
            spec.pop(name, None)
        about = {"name": revision.name, "labels": revision.labels, "annotations": {"tests/port": str(port)}}
        body = {"metadata": about, "spec": {**spec, "nodeName": self._node}}
        await self._client.request("POST", PODS.path(self._namespace), body=body)

    async def _end_pod(self, name: str) -> None:
        pod = self._pods.get(name)
        if pod is not None and not pod.going:
            with contextlib.suppress(ApiError):
                await self._client.request("DELETE", PODS.path(self._namespace, name))

    async def _collect(self) -> None:
        """What the garbage collector of a cluster does."""
        services = {each.name: each.body["metadata"]["uid"] for each in self._services.items()}
        for revision in self._revisions.items():
            (owner,) = revision.body["metadata"]["ownerReferences"]
            if services.get(owner["name"]) != owner["uid"]:
                with contextlib.suppress(ApiError):
                    await self._client.request("DELETE", REVISIONS.path(self._namespace, revision.name))
        for pod in self._pods.items():
            if self._revisions.get(pod.name) is None:
                await self._end_pod(pod.name)

    async def _patch(self, kind: Resource, name: str, body: Any, subresource: str = "") -> None:
        path = kind.path(self._namespace, name, subresource)
        await self._client.request("PATCH", path, body=body, content_type=MERGE)


def _named(targets: list[Any]) -> set[str]:
    return {each["revisionName"] for each in targets}


async def _answers(port: int) -> bool:
    try:
        _, writer = await asyncio.open_connection("127.0.0.1", port)
    except OSError:
        return False
    writer.close()
    return True


__all__ = ["DOMAIN", "PRIVATE", "Knative"]
