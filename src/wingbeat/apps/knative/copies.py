"""Gives each of the gateway's Ingresses its own copy of the apps' TLS Secret and of the gateway's Service.

Kourier merges the configuration of Ingresses that name the same object, so one of them could disturb all others:

- It builds one TLS filter chain per Secret, with the host names of all Ingresses that use it. Envoy closes a chain's
  connections whenever that list changes.
- It builds one Envoy cluster per Service, from any of the Ingresses that use it. That includes recently deleted ones,
  whose endpoints it no longer updates, so requests would go to pods that have ended.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import msgspec
import structlog

from wingbeat.apps.knative.objects import INGRESSES, Object
from wingbeat.apps.knative.template import Json
from wingbeat.kubernetes import ApiError, Client, ObjectCache, Resource, Unreachable

log = structlog.get_logger("wingbeat.apps")

RENEWAL_SECONDS = 30.0
"""How often the originals are read. Our role cannot watch them."""
RETRY_SECONDS = 2.0
_WATCHED_BY_KOURIER = "networking.internal.knative.dev/certificate-uid"
"""Kourier can be set to see only Secrets with this label."""


@dataclass(frozen=True)
class Kind:
    """A kind of object that is copied. Only copies have names that start with `prefix`."""

    name: str
    resource: Resource
    prefix: str
    content: Callable[[Json], Json]
    """A copy's fields, from those of the original."""

    def copy_name(self, host: str) -> str:
        return self.prefix + hashlib.sha256(host.encode()).hexdigest()[:20]


def _secret(original: Json) -> Json:
    data = {key: original.get("data", {}).get(key, "") for key in ("tls.crt", "tls.key")}
    labels = {_WATCHED_BY_KOURIER: original["metadata"]["uid"]}
    return {"metadata": {"labels": labels}, "type": "kubernetes.io/tls", "data": data}


def _service(original: Json) -> Json:
    """Headless, so that it takes no cluster IP. For a server outside the cluster, it is an alias of the original."""
    metadata, spec = original["metadata"], original["spec"]
    ports = [{key: value for key, value in port.items() if key != "nodePort"} for port in spec.get("ports", ())]
    if selector := spec.get("selector"):
        target = {"clusterIP": "None", "selector": selector}
    else:
        target = {"type": "ExternalName", "externalName": "{name}.{namespace}.svc.cluster.local".format(**metadata)}
    return {"metadata": {}, "spec": {**target, "ports": ports}}


SECRET = Kind("Secret", Resource("", "v1", "secrets"), "wingbeat-tls-", _secret)
SERVICE = Kind("Service", Resource("", "v1", "services"), "wingbeat-host-", _service)


class _Ingress(Object, frozen=True):
    spec: Json = msgspec.field(default_factory=dict)

    def references(self) -> Iterator[str]:
        """The names of its Secrets and Services."""
        for tls in self.spec.get("tls") or ():
            yield tls.get("secretName", "")
        for rule in self.spec.get("rules") or ():
            for path in rule.get("http", {}).get("paths", ()):
                yield from (split.get("serviceName", "") for split in path.get("splits", ()))


class IngressCopies:
    """Keeps the copies that Ingresses name equal to `originals`, which has the original's name for each kind.

    Every replica runs it, because every replica writes Ingresses. An Ingress owns its copies."""

    def __init__(self, client: Client, namespace: str, originals: dict[Kind, str], leading: Callable[[], bool]) -> None:
        self._client, self._namespace, self._originals, self._leading = client, namespace, originals, leading
        self._changed = asyncio.Event()
        decode = msgspec.json.Decoder(_Ingress).decode
        self.ingresses = ObjectCache(client, INGRESSES.path(namespace), decode, changed=lambda *_: self._changed.set())
        self._written: dict[Kind, dict[str, tuple[object, ...]]] = {kind: {} for kind in originals}
        """By copy: the state of things when it was last written."""

    async def run(self) -> None:
        """`ingresses` must run too."""
        reported: dict[Kind, str] = {}
        while True:
            self._changed.clear()
            problems = {}
            for kind, name in self._originals.items():
                try:
                    await self._reconcile(kind, name)
                except (ApiError, Unreachable) as error:
                    problems[kind] = str(error)
                    if problems[kind] != reported.get(kind):
                        log.warning(f"cannot copy a {kind.name} for the apps' host names", name=name, error=str(error))
            reported = problems
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._changed.wait(), RETRY_SECONDS if problems else RENEWAL_SECONDS)

    async def _reconcile(self, kind: Kind, original_name: str) -> None:
        """Raises ApiError and Unreachable."""
        owners = {
            name: each
            for each in self.ingresses.items()
            for name in each.references()
            if name.startswith(kind.prefix) and each.metadata.deletion_timestamp is None
        }
        written = self._written[kind] = {name: state for name, state in self._written[kind].items() if name in owners}
        if not owners:
            return
        found = await self._client.request("GET", kind.resource.path(self._namespace, original_name))
        original = msgspec.json.decode(found)
        for name, owner in owners.items():
            # A deleted copy makes its Ingress unready. A new leader overrules the replicas that a rollout has replaced.
            ready = owner.status.condition("Ready").status
            state = original["metadata"]["resourceVersion"], owner.metadata.uid, ready, self._leading()
            if written.get(name) != state:
                await self._write(kind, name, original, owner)
                written[name] = state

    async def _write(self, kind: Kind, name: str, original: Json, owner: _Ingress) -> None:
        reference = {"apiVersion": INGRESSES.api_version, "kind": "Ingress"}
        owners = [reference | {"name": owner.metadata.name, "uid": owner.metadata.uid}]
        body: Json = {"apiVersion": "v1", "kind": kind.name, **kind.content(original)}
        body["metadata"] |= {"name": name, "ownerReferences": owners}
        await self._client.apply(kind.resource.path(self._namespace, name), body)
