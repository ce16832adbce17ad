"""What app serving is told when it is put together."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Protocol
from urllib.parse import urlsplit

import msgspec

from wingbeat.apps.backend import AppId, Revision
from wingbeat.apps.names import InternalName, path_of, public_url
from wingbeat.execution import Contract
from wingbeat.execution.fields import Mode

ANY = "any"
"""In a list of domains: all there are."""
_PORTS = {"http": 80, "https": 443}


class Addresses(msgspec.Struct, frozen=True, kw_only=True):
    """Under which URLs apps are shown."""

    base_domain: str = "localhost"
    """`<label>.<base domain>` is an app. Empty: there are no host names, only paths."""
    scheme: str = "http"
    port: int = 0
    """Written out unless it is 0, or the one that the scheme has anyway."""
    host: str = "127.0.0.1"
    """What paths are below; empty: there are none."""
    by_host: bool = True
    """Whether the names below the base domain are resolved where clients run. Otherwise the path is shown."""

    @property
    def shown_port(self) -> int:
        return 0 if self.port == _PORTS.get(self.scheme) else self.port

    @staticmethod
    def below(url: str) -> Addresses:
        """Of apps that have names below that of `url` and no paths; without one, the back end says where they are.
        Raises ValueError for what is no URL of a domain."""
        if not url:
            return Addresses(base_domain="", host="")
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname or parts.path.strip("/") or parts.query:
            raise ValueError(f"{url!r} is not a URL such as https://apps.example.com")
        return Addresses(base_domain=parts.hostname, scheme=parts.scheme, port=parts.port or 0, host="")

    def by_name(self, label: str, subdomain: str = "") -> str:
        """The URL with a host name, whether or not programs find that; empty where there are none."""
        return public_url(subdomain or label, self.base_domain, scheme=self.scheme, port=self.shown_port)

    def public(self, app: AppId, label: str, subdomain: str = "") -> str:
        """The URL that programs can use; empty where only the back end knows."""
        if self.by_host and self.base_domain:
            return self.by_name(label, subdomain)
        if not self.host:
            return ""
        return self.of_host(self.host) + path_of(app)

    def of_host(self, host: str) -> str:
        """The URL of a host name of its own."""
        return f"{self.scheme}://{host}" + (f":{self.shown_port}" if self.shown_port else "")


class Cluster(Protocol):
    """Where apps run as pods."""

    def template(self, revision: Revision, spec: Any) -> dict[str, Any]:
        """`Revision.template` for a `flyteidl2.app.Spec`. Raises InvalidRequest, Unsupported."""


class AppSettings(msgspec.Struct, frozen=True, kw_only=True):
    contract: Contract
    addresses: Addresses
    raw_data_prefix: str
    """Apps get a folder below it for what they write."""
    user: str
    """Whom deployments are ascribed to."""
    requires_auth: bool = False
    """Whether apps that ask for authentication get it. Without it everybody who reaches their port may use them."""
    own_names: tuple[str, ...] = ()
    """Host names of this computer itself, which no app gets."""
    custom_domains: tuple[str, ...] = (ANY,)
    """Domains that apps may take as their own, with all names below them."""
    quarantine_seconds: float = 24 * 3600
    """How long the addresses of a deleted app are kept from others, so that an old link does not lead to them."""
    heartbeat_seconds: float = 15.0
    """How long a watch may be silent."""
    cluster: Cluster | None = None
    """None: apps are processes of this computer."""
    gpus: Callable[[str], int] | None = None
    """On one machine: the GPUs that a project can get."""
    project_namespace: Callable[[str], str] | None = None
    """On a cluster with a namespace per project."""
    place: Callable[[Revision, Any], Revision] | None = None
    """With a batch scheduler; see `BatchScheduler.place`."""
    forwarding_headers: str = "keep"
    """For the gateway on a cluster: `strip`, `last` or `keep`, as in the setting `apps_forwarding_headers`."""
    proof: Callable[[AppId, str, float], str] | None = None
    """For that gateway; see `Guard.proof`."""
    is_pod_of: Callable[[str, str], Awaitable[bool]] | None = None
    """For that gateway; see `Callers.is_pod_of`. Without it, no discovery alias admits anyone."""

    def contract_of(self, project: str) -> Contract:
        if self.project_namespace is None:
            return self.contract
        return msgspec.structs.replace(self.contract, apps_namespace=self.project_namespace(project))

    def internal_name(self, app: AppId) -> InternalName | None:
        """What service discovery looks up for the app. None where it uses the app's path, which cannot collide."""
        contract = self.contract_of(app.project)
        if contract.apps_address or not contract.apps_namespace:
            return None
        url = contract.discovery_pattern(app.project, app.domain).format(app_fqdn=app.name)
        name = (urlsplit(url).hostname or "").partition(".")[0]
        return InternalName(name, alias=bool(contract.alias_pattern(app.project, app.domain)))

    @property
    def mode(self) -> Mode:
        if self.cluster is not None:
            return Mode.KNATIVE
        return Mode.MACHINE | Mode.SLURM if self.place else Mode.MACHINE
