"""What the local back end knows of the way of a request: routes come in, demand and load come out.

Requests to a running app never pass through this process. A route without endpoints leads to the activator, which
holds the request, tells of the demand, and lets it go on when there is an endpoint.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple, Protocol, runtime_checkable

import msgspec

from wingbeat.apps.backend import AppId, BackendUnavailable, Share, Timeouts

STICKY_COOKIE = "wingbeat-replica"
ACCESS_COLUMNS = ("time", "status", "method", "ms", "sent", "app", "door", "client", "flags", "host", "path")
"""Of the log of requests. What a client makes up comes last."""
QUEUE = 100
"""Requests that may wait for each one that an app with a limit takes at once."""
CONNECTION_REUSE_SECONDS = 1.0
"""See `SessionDataPlane`."""


class NodeAddress(NamedTuple):
    """An IP address and a port that speak mutual TLS."""

    host: str
    port: int


Endpoint = int | NodeAddress
"""Of a replica. A number is a loopback port."""


class NodeAccess(msgspec.Struct, frozen=True, kw_only=True):
    """How the data plane and the nodes of a batch scheduler reach each other. Only Envoy supports it."""

    listener: NodeAddress
    certificate: str
    """A PEM file with a self-signed certificate and its key. Both ends present it, and accept no other."""


class Ingress(msgspec.Struct, frozen=True, kw_only=True):
    """Where a data plane listens, and under which names."""

    host: str = "127.0.0.1"
    port: int
    """Public: `<label>.<base domain>`, custom domains, and paths."""
    internal_port: int
    """Always on loopback, for apps and tasks of this machine: internal names and paths. Private apps answer here too,
    and no key is asked for, so it admits only the owner."""
    base_domain: str = "localhost"
    namespace: str = "flyte"
    """Part of the internal names."""
    names: tuple[str, ...] = ()
    """More names of this computer, for paths. It answers to all of its addresses when `host` is not loopback."""
    certificate: Path | None = None
    """PEM file with a certificate, what is between it and its authority, and its key unless that is in `key`. With it,
    or with `authority`, the public port speaks TLS, and leads who comes without it to `https`."""
    key: Path | None = None
    authority: bool = False
    """Use certificates of an authority of this computer, in `authority.pem` of the data plane's folder."""
    trusted_proxies: tuple[str, ...] = ()
    """Addresses or CIDR ranges of reverse proxies whose forwarding headers reach apps, on the public port."""
    header_timeout: float = 30.0
    """Seconds in which a client has to finish the headers of a request."""
    workers: int = 1
    """Envoy's worker threads."""
    auth_socket: str = ""
    """With `--auth`: where the server checks requests that have no app key. See `forward_auth`."""
    authority_folder: str = ""
    """The folder of the certificate authority, if not the data plane's own."""
    nodes: NodeAccess | None = None
    """With a batch scheduler. The internal listener is then there, and `internal_port` is left to the caller."""
    owner_uid: int | None = None
    """Whose connections on loopback are the owner's. None: those of every user."""
    owner_name: str = ""
    """With it, the owner needs no key on the public port, and apps get this name."""
    path_logins: bool = False
    """Whether a browser's login also counts by path, where all apps share one origin."""

    @property
    def tls(self) -> bool:
        return self.certificate is not None or self.authority


class Route(msgspec.Struct, frozen=True, kw_only=True):
    """How one app is reached: `<label>.<base domain>`, `/_app/<project>/<domain>/<name>/`, its internal names
    (`<name>-<project>-<domain>.<namespace>.svc.cluster.local`, however long), and its custom domains.

    The path works without its last slash too, since programs ask for exactly the URL that they were given and follow no
    redirect; browsers (`Accept: text/html`) are redirected to the one with the slash, so that relative links work."""

    app: AppId
    label: str
    revision: int
    """The one that requests go to."""
    shares: tuple[Share, ...] = ()
    """Requests for one that has no endpoint go to `revision`; where it has a tag they wait for it."""
    hosts: tuple[str, ...] = ()
    public: bool = True
    requires_auth: bool = False
    keys: dict[str, str] = {}
    """Of `Revision`."""
    sticky: bool = False
    """Who comes again with the cookie `STICKY_COOKIE` reaches the same endpoint, and the same of several revisions."""
    stopped: bool = False
    """Answered with 404 outside and 503 inside, and never woken."""
    h2c: bool = False
    timeouts: Timeouts = Timeouts()
    max_concurrency: int = 0
    """For each endpoint; more wait in a bounded queue. 0 is no limit."""
    act_as_caller: bool = False
    cookie: str = ""
    """Replaces the cookies of admitted requests, on the public listener only."""
    preflights: bool = False
    """With `requires_auth`: CORS preflights reach the app without a credential. Only Envoy supports it."""

    def replaceable(self, revision: int) -> bool:
        """Whether the main revision may answer for this one."""
        return not any(share.tag for share in self.shares if share.revision == revision)


def machine_names(ingress: Ingress) -> set[str]:
    """Names of the computer itself, below which apps have paths."""
    names = {"localhost", "127.0.0.1", "[::1]", ingress.base_domain, *ingress.names}
    return {name.lower() for name in names if name}


def browser_host(ingress: Ingress, route: Route, prefix: str) -> str | None:
    """None if browsers may log in under `prefix`. Otherwise the host name that they have to use, if there is one."""
    if not prefix or ingress.path_logins:
        return None
    return f"{route.label}.{ingress.base_domain}" if ingress.base_domain else next(iter(route.hosts), "")


def app_names(ingress: Ingress, route: Route) -> list[str]:
    """Public host names of an app."""
    tags = [f"{share.tag}-{route.label}" for share in route.shares if share.tag]
    own = [f"{label}.{ingress.base_domain}" for label in (route.label, *tags)] if ingress.base_domain else []
    return [*own, *route.hosts]


class Load(msgspec.Struct, frozen=True, kw_only=True):
    """Of one app, since the data plane was started."""

    in_flight: float = 0.0
    """Requests being served or held right now, open WebSockets included."""
    busy_seconds: float = 0.0
    """Sum over all requests of the time that they took so far. Its growth over a period, divided by that period, is
    the average concurrency."""
    requests: int = 0
    """All that were ever accepted."""
    held: int = 0
    """Waiting for an endpoint right now."""


class DataPlane(Protocol):
    async def start(self) -> None:
        """Take up a data plane that an earlier server left running, or start one. Raises DataPlaneUnavailable, with
        what to do, where there is none for this computer."""

    async def close(self, *, keep: bool) -> None: ...

    async def set_routes(self, routes: Sequence[Route]) -> None:
        """All routes there are. Returns when new requests follow them; running ones are not cut off."""

    async def set_endpoints(self, app: AppId, revision: int, ports: Sequence[Endpoint]) -> None:
        """The endpoints that serve this revision; none: its requests are held and demand is told. Returns when new
        requests follow; those on a port that was taken away go on to their end. What an earlier server has told of a
        revision holds until this one says something."""

    def refuse(self, app: AppId, why: str) -> None:
        """Have those who wait for an endpoint answered with 503 and this reason (one line): none will come."""

    async def load(self, app: AppId, *, fresh: bool = False) -> Load:
        """Up to a second old, unless `fresh`."""

    def on_demand(self, callback: Callable[[AppId], None]) -> None:
        """Called once when a request begins to wait for an app without endpoints, on the event loop."""


@runtime_checkable
class SessionDataPlane(DataPlane, Protocol):
    """A data plane whose sticky sessions name their replica. It is optional: with a plain `DataPlane`, sessions leave
    a replica when it begins to drain.

    It reuses a connection to a sticky app's replica for `CONNECTION_REUSE_SECONDS` only, so that an older connection
    is a long request."""

    async def set_draining(
        self, app: AppId, endpoints: Mapping[int, Sequence[Endpoint]], without_streams: Collection[Endpoint] = ()
    ) -> None:
        """By revision, all endpoints of a sticky app that stay reachable for the sessions that name them, once
        `set_endpoints` has removed them or no route leads to their revision. Those in `without_streams` serve no new
        page. Returns when new requests follow."""


@runtime_checkable
class LookupDataPlane(DataPlane, Protocol):
    """A data plane that loads the routes of an idle app when a request needs them."""

    def on_lookup(self, callback: Callable[[AppId], None]) -> None:
        """Called before that, so that a replica can start meanwhile. The demand follows if none is ready by then."""


class DataPlaneUnavailable(BackendUnavailable):
    """There is no data plane for this computer; the message says what to do."""


class DataPlaneError(Exception):
    """It does not do what it was told; the message says why."""
