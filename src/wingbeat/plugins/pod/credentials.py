"""Keeps credentials out of pods and of the objects that pods are made from, which far more people may read than
Secrets."""

from __future__ import annotations

import asyncio
import base64
import datetime as dt
import hashlib
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import msgspec
import structlog
from cachetools import LRUCache

from wingbeat.execution.credentials import redact
from wingbeat.kubernetes import ApiError, Client, Unreachable
from wingbeat.kubernetes.secrets import SECRETS
from wingbeat.kubernetes.watching import list_pages
from wingbeat.plugins.pod.pods import Metadata
from wingbeat.plugins.pod.refusals import already_exists
from wingbeat.plugins.pod.settings import Json
from wingbeat.resources import ActionId, TaskAction
from wingbeat.sdk.runtime.editor import PASSWORD_VARIABLE

log = structlog.get_logger("wingbeat.pods")

LABEL = "wingbeat.dev/credentials"
HOLDER = "wingbeat.dev/holder"
"""An annotation: `run_holder` of a run, or the name of a reusable pod."""
SWEEP_SECONDS = 60.0
REMEMBERED = 10_000


class _Secret(msgspec.Struct):
    metadata: Metadata


def run_holder(id: ActionId) -> str:
    return f"{id.project}/{id.domain}/{id.run}"


def is_credential(variable: Json) -> bool:
    """Whether an entry of a container's `env` shows one."""
    value = variable.get("value") or ""
    return bool(value) and (variable.get("name") == PASSWORD_VARIABLE or redact(value) != value)


def from_secret(variable: str, secret: str, key: str = "") -> Json:
    return {"name": variable, "valueFrom": {"secretKeyRef": {"name": secret, "key": key or variable}}}


def environments(part: Any) -> Iterator[list[Json]]:
    """Each `env` of a pod or a job, wherever its operator has it."""
    if isinstance(part, dict):
        for name, value in part.items():
            if name == "env" and isinstance(value, list):
                yield value
            else:
                yield from environments(value)
    elif isinstance(part, list):
        for each in part:
            yield from environments(each)


class CredentialSecrets:
    """The Secrets that hold the credentials of one namespace's task pods.

    A Secret is named after its content and never changes, so a run's pods share one, and only the first waits for its
    creation. It exists before any object names it, and is deleted only after its holder has ended.
    """

    def __init__(self, client: Client, namespace: str) -> None:
        self._client, self._namespace = client, namespace
        self._created: LRUCache[str, bool] = LRUCache(REMEMBERED)

    async def extract(self, body: Json, holder: str, *, recheck: bool = False) -> None:
        """Replace the credentials in `body` by references. With `recheck`, a Secret that somebody has deleted is
        created again. Raises ApiError and Unreachable."""
        places = [(env, at) for env in environments(body) for at, each in enumerate(env) if is_credential(each)]
        values = {env[at]["name"]: env[at]["value"] for env, at in places}
        if not values:
            return
        digest = hashlib.sha256(msgspec.json.encode([holder, values], order="sorted")).hexdigest()
        name = f"wingbeat-credentials-{digest[:20]}"
        if recheck or name not in self._created:
            await self._create(name, holder, values)
        for env, at in places:
            if "value" in env[at]:  # Two parts of a job may share one list.
                env[at] = from_secret(env[at]["name"], name)

    async def _create(self, name: str, holder: str, values: dict[str, str]) -> None:
        secret = {
            "metadata": {"name": name, "labels": {LABEL: "true"}, "annotations": {HOLDER: holder}},
            "immutable": True,  # The kubelet then keeps no watch on it.
            "data": {key: base64.b64encode(value.encode()).decode() for key, value in values.items()},
        }
        try:
            await self._client.request("POST", SECRETS.path(self._namespace), body=secret)
        except ApiError as error:
            if not already_exists(error):
                raise
        self._created[name] = True

    async def run(self, live: Callable[[], Iterable[TaskAction] | None], has_pod: Callable[[str], bool]) -> None:
        """Delete the Secrets of ended holders, until cancelled. `live` is None while the actions are not known."""
        while True:
            await asyncio.sleep(SWEEP_SECONDS)
            try:
                await self.sweep(live, has_pod)
            except (ApiError, Unreachable) as error:
                log.warning("cannot delete expired credentials", namespace=self._namespace, error=str(error))

    async def sweep(self, live: Callable[[], Iterable[TaskAction] | None], has_pod: Callable[[str], bool]) -> None:
        pages = list_pages(self._client, SECRETS.path(self._namespace), labels=LABEL)
        found = [msgspec.json.decode(each, type=_Secret).metadata async for page in pages for each in page.items]
        if not found or (actions := live()) is None:
            return
        runs = {run_holder(action.id) for action in actions}
        recent = dt.datetime.now(dt.UTC) - dt.timedelta(seconds=SWEEP_SECONDS)  # Its pod may be on its way.
        for secret in found:
            holder = secret.annotations.get(HOLDER, "")
            if holder in runs or has_pod(holder) or (secret.creation_timestamp or recent) > recent:
                continue
            self._created.pop(secret.name, None)
            try:
                await self._client.request("DELETE", SECRETS.path(self._namespace, secret.name))
            except ApiError as error:
                if error.status != 404:
                    raise
