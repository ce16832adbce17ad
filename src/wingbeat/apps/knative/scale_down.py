"""Ends an app's replicas promptly where Knative's default settings would keep them."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterable, Mapping

import structlog

from wingbeat.apps.knative.objects import GRACE, LEAST, PODS, REVISIONS, Object
from wingbeat.apps.knative.template import AUTOSCALING, SHORTEST_WINDOW, Json
from wingbeat.kubernetes import ApiError, Client, Unreachable
from wingbeat.kubernetes.client import MERGE
from wingbeat.plugins.pod import Pod
from wingbeat.supervisor import cancel

log = structlog.get_logger("wingbeat.apps")

SAVED = "wingbeat.dev/scaling-before-stop"
"""On a revision of a stopped app: the annotations that `IDLE` replaced."""
IDLE = {LEAST: "0", f"{AUTOSCALING}/window": f"{SHORTEST_WINDOW}s"}


class ScaleDown:
    def __init__(self, client: Client, namespace: str) -> None:
        self._client, self._namespace = client, namespace
        self._tasks: set[asyncio.Task[None]] = set()

    async def close(self) -> None:
        await cancel(*self._tasks)

    async def idle(self, revisions: Iterable[Object]) -> None:
        """Stops an app without `allow-zero-initial-scale`, where a new template would start another replica."""
        for path, body in self._idle_patches(revisions):
            await self._send("PATCH", path, body)

    def idle_soon(self, revisions: Iterable[Object]) -> None:
        for path, body in self._idle_patches(revisions):
            self._send_soon("PATCH", path, body)

    async def restore(self, revisions: Iterable[Object]) -> None:
        for each in revisions:
            if saved := each.metadata.annotations.get(SAVED):
                body = {"metadata": {"annotations": {**json.loads(saved), SAVED: None}}}
                await self._send("PATCH", REVISIONS.path(self._namespace, each.metadata.name), body)

    async def annotate(self, annotation: str, by_revision: Mapping[str, str]) -> None:
        for name, value in by_revision.items():
            body = {"metadata": {"annotations": {annotation: value or None}}}
            await self._send("PATCH", REVISIONS.path(self._namespace, name), body)

    def pod_changed(self, old: Pod | None, new: Pod | None) -> None:
        """Knative uses the long timeout for streams as the grace period too. Shorten that to `GRACE`."""
        if new is None or new.metadata.deletion_timestamp is None or (old and old.metadata.deletion_timestamp):
            return
        if (seconds := new.metadata.annotations.get(GRACE, "")).isdecimal():
            body = {"gracePeriodSeconds": int(seconds), "preconditions": {"uid": new.metadata.uid}}
            self._send_soon("DELETE", PODS.path(self._namespace, new.metadata.name), body)

    def _idle_patches(self, revisions: Iterable[Object]) -> Iterable[tuple[str, Json]]:
        for each in revisions:
            if SAVED not in (annotations := each.metadata.annotations):
                saved = json.dumps({name: annotations.get(name) for name in IDLE})
                body = {"metadata": {"annotations": {**IDLE, SAVED: saved}}}
                yield REVISIONS.path(self._namespace, each.metadata.name), body

    async def _send(self, method: str, path: str, body: Json) -> None:
        kind = MERGE if method == "PATCH" else "application/json"
        try:
            await self._client.request(method, path, body=body, content_type=kind)
        except ApiError as error:
            if error.status != 404:
                raise

    def _send_soon(self, method: str, path: str, body: Json) -> None:
        async def send() -> None:
            try:
                await self._send(method, path, body)
            except (ApiError, Unreachable) as error:
                log.warning("an app replica may take longer to terminate", path=path, error=str(error))

        task = asyncio.create_task(send())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
