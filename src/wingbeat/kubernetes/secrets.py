"""Secrets of projects and domains, kept as Kubernetes Secrets with the names that Flyte's control plane gives them.

So what `flyte create secret` made there is found here, and the other way round. Nothing is cached: a secret that was
written is seen by the next pod.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import json
import re
from collections.abc import Mapping
from typing import Any

import msgspec

from wingbeat.kubernetes.client import ApiError, Client, Resource
from wingbeat.kubernetes.watching import list_pages
from wingbeat.resources import ActionId
from wingbeat.resources.ids import secret_names

SECRETS = Resource("", "v1", "secrets")
ORG = "flyte"
"""The only organisation of a cluster."""
LABEL_MANAGED = "app.flyte.org/managed"
ANNOTATION_TYPE = "wingbeat.dev/secret-type"
DOCKER_CONFIG, DOCKER_KEY = "kubernetes.io/dockerconfigjson", ".dockerconfigjson"
_IMAGE_PULL = 1
"""`SecretType.SECRET_TYPE_IMAGE_PULL_SECRET`"""
_KEY = re.compile(rf"u__org__{ORG}__domain__(?P<domain>.*?)__project__(?P<project>.*?)__key__(?P<name>.+)")


class Scope(msgspec.Struct, frozen=True):
    """Whose a secret is: a project's in a domain, a domain's, or (both empty) everybody's."""

    project: str = ""
    domain: str = ""


class KeptSecret(msgspec.Struct, frozen=True):
    object_name: str
    """Of the Kubernetes Secret."""
    data_key: str
    """Under which the value is in it."""
    scope: Scope
    name: str
    value: bytes
    type: int
    created: str
    """As the API server tells it, e.g. `2026-01-02T03:04:05Z`."""
    pulls_images: bool = False
    """Whether a pod can name it in `imagePullSecrets`."""


def data_key(scope: Scope, name: str) -> str:
    return f"u__org__{ORG}__domain__{scope.domain}__project__{scope.project}__key__{name}"


def lookups(project: str, domain: str, key: str, group: str = "") -> list[tuple[Scope, str]]:
    """Where a task's secret may be, in order."""
    names = secret_names(group, key)
    return [(scope, name) for name in names for scope in (Scope(project, domain), Scope("", domain), Scope())]


def object_name(key: str) -> str:
    return hashlib.md5(key.encode(), usedforsecurity=False).hexdigest()


class ClusterSecrets:
    """Those of one namespace."""

    def __init__(self, client: Client, namespace: str) -> None:
        self._client = client
        self._namespace = namespace

    async def find(self, project: str, domain: str, key: str, group: str = "") -> KeptSecret | None:
        """As a task sees it: that of the project, else of the domain, else the global one."""
        for scope, name in lookups(project, domain, key, group):
            if found := await self.get(scope, name):
                return found
        return None

    async def provide(self, secret: KeptSecret) -> None:
        """Called before a pod refers to it. A subclass for pods in another namespace copies it there."""

    async def value(self, id: ActionId, group: str, key: str) -> bytes | None:
        """The secret as seen from the action's project and domain; None where there is none."""
        found = await self.find(id.project, id.domain, key, group)
        return found.value if found else None

    async def get(self, scope: Scope, name: str) -> KeptSecret | None:
        key = data_key(scope, name)
        try:
            return _kept(json.loads(await self._client.request("GET", self._path(key))))
        except ApiError as error:
            if error.status != 404:
                raise
            return None

    async def list(self) -> list[KeptSecret]:
        """All, by name."""
        pages = list_pages(self._client, SECRETS.path(self._namespace), labels=f"{LABEL_MANAGED}=true")
        found = [_kept(msgspec.json.decode(each)) async for page in pages for each in page.items]
        return sorted((each for each in found if each), key=lambda each: (each.name, each.scope.domain))

    async def create(self, scope: Scope, name: str, value: bytes, type: int = 0) -> bool:
        """False when there is one already."""
        key = data_key(scope, name)
        labels = {LABEL_MANAGED: "true", "app.flyte.org/project": scope.project, "app.flyte.org/domain": scope.domain}
        metadata = {
            "name": object_name(key),
            "labels": {label: text for label, text in labels.items() if text},
            "annotations": {ANNOTATION_TYPE: str(type)},
        }
        data = _data(key, value, type)
        kind = DOCKER_CONFIG if DOCKER_KEY in data else "Opaque"
        body = {"apiVersion": "v1", "kind": "Secret", "type": kind, "metadata": metadata, "data": data}
        return await self._unless(409, "POST", SECRETS.path(self._namespace), body)

    async def update(self, scope: Scope, name: str, value: bytes, type: int = 0) -> bool:
        """False when there is none."""
        key = data_key(scope, name)
        body = {"metadata": {"annotations": {ANNOTATION_TYPE: str(type)}}, "data": _data(key, value, type)}
        return await self._unless(404, "PATCH", self._path(key), body)

    async def delete(self, scope: Scope, name: str) -> bool:
        return await self._unless(404, "DELETE", self._path(data_key(scope, name)))

    def _path(self, key: str) -> str:
        return SECRETS.path(self._namespace, object_name(key))

    async def _unless(self, status: int, method: str, path: str, body: Mapping[str, Any] | None = None) -> bool:
        merge = "application/merge-patch+json" if method == "PATCH" else "application/json"
        try:
            await self._client.request(method, path, body=body, content_type=merge)
        except ApiError as error:
            if error.status != status:
                raise
            return False
        return True


def _data(key: str, value: bytes, type: int) -> dict[str, str]:
    data = {key: value}
    if type == _IMAGE_PULL:
        with contextlib.suppress(ValueError):
            if isinstance(config := json.loads(value), dict):
                data[DOCKER_KEY] = json.dumps(config).encode()  # The API server takes neither a BOM nor UTF-16.
    return {name: base64.b64encode(content).decode() for name, content in data.items()}


def _kept(body: dict[str, Any]) -> KeptSecret | None:
    """None for a Secret without a value under a name of ours."""
    for key, value in (body.get("data") or {}).items():
        metadata = body["metadata"]
        parts = _KEY.fullmatch(key)
        if parts is None or object_name(key) != metadata["name"]:
            continue
        return KeptSecret(
            object_name=metadata["name"],
            data_key=key,
            scope=Scope(parts["project"], parts["domain"]),
            name=parts["name"],
            value=base64.b64decode(value),
            type=int((metadata.get("annotations") or {}).get(ANNOTATION_TYPE) or 0),
            created=metadata["creationTimestamp"],
            pulls_images=body.get("type") == DOCKER_CONFIG,
        )
    return None
