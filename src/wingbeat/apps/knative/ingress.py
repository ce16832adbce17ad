"""Public host names behind the gateway. Each has a Knative Ingress of our own, which Kourier routes to the gateway.

The app's Service stays cluster-local, so no setting or version of Knative can expose it without the gateway's check.
One Ingress per host keeps a conflict over a custom domain from taking down the app's other hosts.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable

import msgspec

from wingbeat.apps.backend import Revision
from wingbeat.apps.knative import objects
from wingbeat.apps.knative.copies import SECRET, SERVICE
from wingbeat.apps.knative.guard import Guard
from wingbeat.apps.knative.objects import INGRESSES as INGRESSES
from wingbeat.apps.knative.objects import KOURIER, SERVICES, Object
from wingbeat.apps.knative.template import Json
from wingbeat.apps.names import tag_label
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.kubernetes import ApiError, Client, ObjectCache, Unreachable
from wingbeat.kubernetes.client import MERGE

LABEL = "wingbeat.dev/ingress-of"
"""The name of the app's Service."""
PREFIX = "app."
"""Of an Ingress's name, before the host. Knative names its own after Routes and DomainMappings."""
GATEWAY_SERVICE = "wingbeat-apps"
MOVED = "x-wingbeat-project-namespace"
"""Kourier adds this header for an app in its project's namespace. So one write moves all replicas' traffic."""
CONFLICT_RETRIES = 8


class Gateway(msgspec.Struct, frozen=True):
    """Describes the Ingresses that lead to the gateway. They work only while `IngressCopies` runs."""

    base_domain: str
    tls_secret: str = ""
    """With a certificate, Kourier terminates TLS and redirects plain HTTP."""
    namespace: str = ""
    """The gateway's own, if the apps are in another. Knative wants an Ingress beside its backend."""
    alias_key: bytes = b""
    """With `namespace`: see `gateway_prefix`."""
    guard: Guard | None = None
    """None where `requires_auth` is not enforced."""

    def hosts(self, revision: Revision) -> list[str]:
        """The app's public host names, its own first."""
        tags = [tag_label(share.tag, revision.label) for share in revision.shares if share.tag]
        own = [f"{label}.{self.base_domain}" for label in (revision.label, *tags)]
        return list(dict.fromkeys([*own, *revision.hosts])) if revision.public else []

    def ingresses(self, revision: Revision, namespace: str, uid: str) -> list[Json]:
        """`uid` is that of the app's Service, which owns them."""
        owner = {"apiVersion": SERVICES.api_version, "kind": "Service", "name": revision.label, "uid": uid}
        metadata: Json = {"labels": {LABEL: revision.label}, "annotations": KOURIER, "ownerReferences": [owner]}
        if self.namespace:  # An owner cannot be in another namespace.
            app = {objects.APP_ID: str(revision.app), objects.APP_ORG: revision.app.org}
            metadata |= {"annotations": KOURIER | app, "ownerReferences": None}
        head = {"apiVersion": INGRESSES.api_version, "kind": "Ingress"}
        return [
            {**head, "metadata": {"name": PREFIX + host, **metadata}, "spec": self.spec(host, namespace)}
            for host in self.hosts(revision)
        ]

    def spec(self, host: str, namespace: str) -> Json:
        service, secret = SERVICE.copy_name(host), SECRET.copy_name(host)
        backend = {"serviceName": service, "serviceNamespace": namespace, "servicePort": 80, "percent": 100}
        tls = [{"hosts": [host], "secretName": secret, "secretNamespace": namespace}]
        path = {"splits": [backend], **({"appendHeaders": {MOVED: "true"}} if self.namespace else {})}
        return {
            "rules": [{"hosts": [host], "visibility": "ExternalIP", "http": {"paths": [path]}}],
            "httpOption": "Redirected" if self.tls_secret else "Enabled",
            "tls": tls if self.tls_secret else None,
        }


def check_hosts(revision: Revision) -> None:
    """Raises InvalidRequest for a host that would capture another service's traffic inside the cluster."""
    for host in revision.hosts:
        if host.endswith((".svc", ".cluster.local")):
            raise InvalidRequest(
                f"the custom domain {host!r} of the app {revision.app.name!r} is a cluster-local name; use a public "
                "one, such as app.example.com"
            )


class IngressStatus:
    """Watches our Ingresses. `changed` gets the name of the app's Service."""

    def __init__(self, client: Client, namespace: str, changed: Callable[[str], None]) -> None:
        self._client, self._namespace, self._report = client, namespace, changed
        self.cache = ObjectCache(client, INGRESSES.path(namespace), objects.decode, labels=LABEL, changed=self._changed)
        self._hosts: dict[str, list[str]] = {}
        self._retries: dict[str, int] = {}
        """How many are left for each Ingress that this replica has written."""
        self._conflict = asyncio.Event()

    def expect(self, service: str, hosts: list[str]) -> None:
        for host in self._hosts.pop(service, ()):
            self._retries.pop(PREFIX + host, None)
        if hosts:
            self._hosts[service] = hosts
            self._retries |= {PREFIX + host: CONFLICT_RETRIES for host in hosts}
            self._conflict.set()

    def problems(self, service: str) -> tuple[bool, list[str]]:
        """Whether the app has to wait for Kourier, and what is wrong with its hosts."""
        waiting, notes = False, []
        for index, host in enumerate(self._hosts.get(service, ())):
            found = self.cache.get(PREFIX + host) or Object()
            ready = found.status.condition("Ready")
            if _conflicts(found):
                waiting |= index == 0
                notes.append(f"the host name {host} is used by another Knative service")
            elif ready.status != "True" or found.status.observed_generation != found.metadata.generation:
                waiting = True
                reason = f": {ready.message}" if ready.reason not in ("", "Uninitialized") and ready.message else ""
                notes.append(f"waiting for Kourier to route {host} to the Service {GATEWAY_SERVICE}{reason}")
        return waiting, notes

    async def retry_conflicts(self) -> None:
        """When a Service turns cluster-local, Kourier does not reconsider an Ingress that wanted its host name."""
        while True:
            await self._conflict.wait()
            self._conflict.clear()
            delay = 1
            while names := [
                each.metadata.name
                for each in self.cache.items()
                if _conflicts(each) and self._retries.get(each.metadata.name)
            ]:
                for name in names:
                    await self._touch(name)
                await asyncio.sleep(delay)
                delay = min(delay * 2, 30)

    async def _touch(self, name: str) -> None:
        self._retries[name] = max(self._retries.get(name, 0) - 1, 0)
        body = {"metadata": {"annotations": {"wingbeat.dev/retried-at": f"{time.time():.3f}"}}}
        with contextlib.suppress(ApiError, Unreachable):
            await self._client.request("PATCH", INGRESSES.path(self._namespace, name), body=body, content_type=MERGE)

    def _changed(self, old: Object | None, new: Object | None) -> None:
        if new is not None and _conflicts(new):
            self._conflict.set()
        if ingress := new or old:
            self._report(ingress.metadata.labels[LABEL])


def _conflicts(ingress: Object) -> bool:
    return ingress.status.condition("LoadBalancerReady").reason == "DomainConflict"
