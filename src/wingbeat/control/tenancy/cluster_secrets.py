"""Secrets of a control plane on a cluster: they are Kubernetes Secrets. Needs `wingbeat[kubernetes]`."""

from __future__ import annotations

import datetime as dt
from collections.abc import Awaitable, Callable, Sequence

from wingbeat.auth import ALL_PROJECTS
from wingbeat.control.rpc.errors import InvalidRequest, NotNow
from wingbeat.control.tenancy.secrets import KeptSecret, Key
from wingbeat.kubernetes import ApiError, ClusterSecrets, Scope, Unreachable
from wingbeat.resources import DEFAULT_ORG


class ClusterKeeper:
    def __init__(self, secrets: ClusterSecrets, changed: Callable[[str], Awaitable[None]] | None = None) -> None:
        """`changed` gets the project of each secret that was updated or deleted."""
        self._secrets, self._changed = secrets, changed

    async def create(self, key: Key, value: bytes, type: int) -> bool:
        try:
            return await self._secrets.create(_scope(key), key[3], value, type)
        except ApiError as error:
            if error.status != 422:
                raise
            raise InvalidRequest(f"the cluster cannot store the secret {key[3][:100]!r}: {error}") from None

    async def update(self, key: Key, value: bytes, type: int) -> bool:
        return await self._report(key, await self._secrets.update(_scope(key), key[3], value, type))

    async def delete(self, key: Key) -> bool:
        return await self._report(key, await self._secrets.delete(_scope(key), key[3]))

    async def _report(self, key: Key, done: bool) -> bool:
        if done and self._changed:
            await self._changed(key[1])
        return done

    async def get(self, key: Key) -> KeptSecret | None:
        found = await self._secrets.get(_scope(key), key[3])
        return KeptSecret(key, found.type, dt.datetime.fromisoformat(found.created)) if found else None

    async def values(self, project: str) -> Sequence[bytes]:
        """Raises NotNow."""
        try:
            found = await self._secrets.list()
        except (ApiError, Unreachable) as error:
            raise NotNow(f"the secrets cannot be listed: {error}; try again later") from None
        return [each.value for each in found if project in (ALL_PROJECTS, each.scope.project) or not each.scope.project]

    async def list(self, org: str, project: str, domain: str, *, limit: int, offset: int) -> Sequence[KeptSecret]:
        if org != DEFAULT_ORG:
            return []
        found = [
            KeptSecret(
                (org, each.scope.project, each.scope.domain, each.name),
                each.type,
                dt.datetime.fromisoformat(each.created),
            )
            for each in await self._secrets.list()
            if project in ("", each.scope.project) and domain in ("", each.scope.domain)
        ]
        return found[offset : offset + limit]


def _scope(key: Key) -> Scope:
    org, project, domain, _ = key
    if org != DEFAULT_ORG:
        raise InvalidRequest(f"a cluster stores secrets for one organization only, which is not {org[:100]!r}")
    return Scope(project, domain)
