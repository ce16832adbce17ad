"""Gives each of the gateway's Ingresses its own copy of the apps' TLS Secret.

Kourier builds one TLS filter chain per Secret, with the host names of all Ingresses that use it. Envoy closes a chain's
connections whenever that list changes. With a Secret per host name, no other route can change a host's chain.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from collections.abc import Callable

import msgspec
import structlog

from wingbeat.apps.knative.objects import INGRESSES, Object
from wingbeat.kubernetes import ApiError, Client, ObjectCache, Resource, Unreachable

log = structlog.get_logger("wingbeat.apps")

SECRETS = Resource("", "v1", "secrets")
PREFIX = "wingbeat-tls-"
RENEWAL_SECONDS = 30.0
"""How often the original is read. Our role cannot watch Secrets."""
RETRY_SECONDS = 2.0
_WATCHED_BY_KOURIER = "networking.internal.knative.dev/certificate-uid"
"""Kourier can be set to see only Secrets with this label."""


def copy_name(host: str) -> str:
    return PREFIX + hashlib.sha256(host.encode()).hexdigest()[:20]


class _Tls(msgspec.Struct, frozen=True, rename="camel"):
    secret_name: str = ""


class _Spec(msgspec.Struct, frozen=True):
    tls: list[_Tls] | None = None


class _Ingress(Object, frozen=True):
    spec: _Spec = _Spec()


class _Secret(Object, frozen=True):
    data: dict[str, str] = msgspec.field(default_factory=dict)


class CertificateCopies:
    """Every replica runs it, because every replica writes Ingresses. An Ingress owns its copy."""

    def __init__(self, client: Client, namespace: str, secret: str, leading: Callable[[], bool]) -> None:
        self._client, self._namespace, self._secret, self._leading = client, namespace, secret, leading
        self._changed = asyncio.Event()
        decode = msgspec.json.Decoder(_Ingress).decode
        self.ingresses = ObjectCache(client, INGRESSES.path(namespace), decode, changed=lambda *_: self._changed.set())
        self._written: dict[str, tuple[object, ...]] = {}
        """By copy: the state of things when it was last written."""

    async def run(self) -> None:
        """`ingresses` must run too."""
        reported = ""
        while True:
            self._changed.clear()
            problem = ""
            try:
                await self.reconcile()
            except (ApiError, Unreachable) as error:
                problem = str(error)
            if problem and problem != reported:
                log.warning("cannot copy the apps' TLS Secret", secret=self._secret, error=problem)
            reported = problem
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._changed.wait(), RETRY_SECONDS if problem else RENEWAL_SECONDS)

    async def reconcile(self) -> None:
        """Raises ApiError and Unreachable."""
        owners = {
            tls.secret_name: each
            for each in self.ingresses.items()
            for tls in each.spec.tls or ()
            if tls.secret_name.startswith(PREFIX) and each.metadata.deletion_timestamp is None
        }
        self._written = {name: state for name, state in self._written.items() if name in owners}
        if not owners:
            return
        found = await self._client.request("GET", SECRETS.path(self._namespace, self._secret))
        original = msgspec.json.decode(found, type=_Secret)
        for name, owner in owners.items():
            # A deleted copy makes its Ingress unready. A new leader overrules the replicas that a rollout has replaced.
            ready = owner.status.condition("Ready").status
            state = original.metadata.resource_version, owner.metadata.uid, ready, self._leading()
            if self._written.get(name) != state:
                await self._write(name, original, owner)
                self._written[name] = state

    async def _write(self, name: str, original: _Secret, owner: _Ingress) -> None:
        reference = {"apiVersion": INGRESSES.api_version, "kind": "Ingress"}
        metadata = {
            "name": name,
            "labels": {_WATCHED_BY_KOURIER: original.metadata.uid},
            "ownerReferences": [reference | {"name": owner.metadata.name, "uid": owner.metadata.uid}],
        }
        data = {key: original.data.get(key, "") for key in ("tls.crt", "tls.key")}
        body = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": "kubernetes.io/tls", "data": data}
        await self._client.apply(SECRETS.path(self._namespace, name), body)
