"""The data plane: writes Envoy's files, waits until they are taken up, and keeps the process alive."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from wingbeat._aliases import forward_attributes
from wingbeat.apps.backend import AppId
from wingbeat.apps.local.activator import MAX_HELD, Activator, Way
from wingbeat.apps.local.certificates import CertificateError, Certificates
from wingbeat.apps.local.dataplane import DataPlaneError, DataPlaneUnavailable, Endpoint, Ingress, Load, Route
from wingbeat.apps.local.envoy.admin import AdminError
from wingbeat.apps.local.envoy.bootstrap import (
    ACTIVATOR_SOCKET,
    ADDRESS_HEADER,
    ADMIN_SOCKET,
    CLUSTERS,
    HOP_HEADER,
    LISTENERS,
    bootstrap,
)
from wingbeat.apps.local.envoy.cluster_set import ClusterSet
from wingbeat.apps.local.envoy.clusters import assigned, assignment, cluster
from wingbeat.apps.local.envoy.limiter import Limiter
from wingbeat.apps.local.envoy.listeners import ACCESS_LOG, CERTIFICATE, INTERNAL, PUBLIC, listeners
from wingbeat.apps.local.envoy.meter import Meter
from wingbeat.apps.local.envoy.parts import Target
from wingbeat.apps.local.envoy.process import CLUSTER, MAX_LOG, EnvoyProcess
from wingbeat.apps.local.envoy.responses import ResponseLog
from wingbeat.apps.local.envoy.routes import Listener, needs_limiter, table
from wingbeat.apps.local.envoy.sessions import Draining, Pin, load_draining, pins, save_draining
from wingbeat.apps.local.wording import port_taken
from wingbeat.apps.recorder import Recorder
from wingbeat.supervisor import supervise

FILE_SECONDS = 10.0
LINGER_SECONDS = 15.0
"""For which a cluster stays after the last route to it has gone; connections are given up after 5."""
ACTIVATION_TIMEOUT = 600.0
"""Seconds that a request waits for an app to start when the app has no limit for requests."""

DRAINING = "draining.json"
LISTENER = "config.listener.v3.Listener"
SECRET = "extensions.transport_sockets.tls.v3.Secret"
ROUTES = "config.route.v3.RouteConfiguration"
ENDPOINTS = "config.endpoint.v3.ClusterLoadAssignment"


class EnvoyDataPlane:
    """See `SessionDataPlane`. `folder` is for files, `runtime_dir` for sockets, so its path must be short."""

    def __init__(
        self, ingress: Ingress, *, folder: Path, runtime_dir: Path, marker: str, logger: Any, max_held: int = MAX_HELD
    ) -> None:
        self._ingress = ingress
        self._folder = folder
        self._sockets = runtime_dir
        self._log = logger
        self._process = EnvoyProcess(folder, runtime_dir / ADMIN_SOCKET, marker, logger)
        self._admin = self._process.admin
        self._limiter = Limiter(folder / "limiter", runtime_dir, marker, logger)
        self._activator = Activator(
            self._demand, hop_header=HOP_HEADER, address_header=ADDRESS_HEADER, max_held=max_held
        )
        self._meter = Meter(self._admin)
        self.recorder = Recorder()
        self._responses = ResponseLog(folder, self._admin, self.recorder)
        self._list: list[Route] = []
        self._routes: dict[Target, Route] = {}
        """By each revision that requests may go to."""
        self._ports: dict[Target, tuple[Endpoint, ...]] = {}
        self._draining: Draining = {}
        self._without_streams: dict[AppId, frozenset[Endpoint]] = {}
        self._pins: dict[AppId, tuple[Pin, ...]] = {}
        """Those in Envoy's routes."""
        self._keys: dict[str, Target] = {}
        self._clusters = ClusterSet(self._process)
        self._retired: dict[str, float] = {}
        """Clusters that no route leads to any more, and since when."""
        self._written: set[Target] = set()
        """Whose endpoints this server has told."""
        self._certificates = Certificates(Path(ingress.authority_folder or folder))
        self._certificate: tuple[str, str] | None = None
        self._callback: Callable[[AppId], None] = lambda app: None
        self._lock = asyncio.Lock()
        self._tasks: list[asyncio.Task[None]] = []

    # - life -

    async def start(self) -> None:
        config = bootstrap(str(self._folder), str(self._sockets))
        adopted = await self._process.adopt_running(config, workers=self._ingress.workers)
        for folder in (self._folder, self._folder / "endpoints", self._sockets):
            folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        await self._activator.start(self._sockets / ACTIVATOR_SOCKET)
        try:
            version = self._write_first()
        except CertificateError as error:
            await self._activator.close()
            raise DataPlaneUnavailable(f"Apps cannot be served over TLS: {error}") from None
        if not adopted:
            await self._process.restart()
        try:
            await self._process.applied({"listener_manager.lds": version})
        except DataPlaneError as error:
            if not adopted:
                await self._process.end()
            await self._activator.close()
            raise DataPlaneUnavailable(self._why_no_listener(str(error))) from None
        await self._limiter.start(needed=self._ingress.workers > 1)
        self._clusters.restore()
        self._draining = load_draining(self._folder / DRAINING)
        self._responses.restore()
        self._tasks = [
            supervise("app statistics", self._responses.run),
            supervise("app proxy", self._process.keep_alive),
            supervise("app proxy metrics", self._meter.run),
            supervise("app proxy files", self._look_after_files),
        ]

    async def close(self, *, keep: bool) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        if not keep:
            await self._process.end()
        await self._responses.read()
        self._responses.save()
        await self._limiter.close(keep=keep)
        await self._activator.close()

    async def _look_after_files(self) -> None:
        access = self._folder / ACCESS_LOG
        while True:
            try:
                self._certify()
            except CertificateError as error:
                self._log.warning("certificate_kept", error=str(error))
            for process in (self._process, self._limiter.envoy):
                await asyncio.to_thread(process.trim_log)
            with contextlib.suppress(OSError, AdminError):
                if access.stat().st_size > MAX_LOG:
                    access.replace(access.with_suffix(".old.log"))
                    await self._admin.call("POST", "/reopen_logs")
            try:
                await self._drop_retired()
            except (AdminError, DataPlaneError, OSError) as error:
                self._log.warning("clusters_kept", error=str(error))
            await asyncio.sleep(FILE_SECONDS)

    # - what it is told -

    async def set_routes(self, routes: Sequence[Route]) -> None:
        async with self._lock:
            self._list = list(routes)
            if deleted := self._draining.keys() - {route.app for route in routes}:
                self._draining = {app: each for app, each in self._draining.items() if app not in deleted}
                save_draining(self._folder / DRAINING, self._draining)
            await self._reroute()

    async def _reroute(self) -> None:
        self._routes = {
            Target(route.app, number): route
            for route in self._list
            for number in (*_revisions(route), *self._draining.get(route.app, ()))
        }
        main = {route.app: Target(route.app, route.revision).key for route in self._list}
        successors = {key: main[target.app] for key, target in self._keys.items() if target.app in main}
        self._keys = {target.key: target for target in self._routes}
        for target, route in self._routes.items():
            if not self._needs_cluster(route):
                self._lead(target)
        timeouts = {key: self._timeout(target) for key, target in self._keys.items()}
        self._activator.expect(timeouts, successors)
        self._certify()
        await self._apply()
        for target, route in self._routes.items():
            if self._needs_cluster(route):
                self._lead(target)

    async def set_endpoints(self, app: AppId, revision: int, ports: Sequence[Endpoint]) -> None:
        target = Target(app, revision)
        if self._ports.get(target) == tuple(ports):
            return
        self._ports[target] = tuple(ports)
        # Whoever waits goes on now, and not when Envoy has read the files of all apps that wake at the same time.
        for each, route in self._routes.items():
            if each.app == app and not (ports and self._needs_cluster(route)):
                self._lead(each)
        async with self._lock:
            if target in self._routes and self._pins_changed(self._routes[target]):
                await self._apply_routes()  # First, or a session could begin that no route knows.
            # A revision that no route leads to any more is told too: a replica goes when Envoy has let go of it.
            if target in self._routes or target.name in self._clusters.known:
                await self._endpoints_applied({target: self._write_endpoints(target)})
                for each, route in self._routes.items():
                    if each.app == app and self._needs_cluster(route):
                        self._lead(each)

    async def set_draining(
        self, app: AppId, endpoints: Mapping[int, Sequence[Endpoint]], without_streams: Collection[Endpoint] = ()
    ) -> None:
        if not endpoints and app not in self._draining:
            return
        async with self._lock:
            before = self._draining.get(app, {})
            self._draining[app] = {revision: tuple(each) for revision, each in endpoints.items()}
            self._without_streams[app] = frozenset(without_streams)
            save_draining(self._folder / DRAINING, self._draining)
            if any(route.app == app and self._pins_changed(route) for route in self._list):
                await self._reroute()
            targets = (Target(app, revision) for revision in {*before, *endpoints})
            known = [target for target in targets if target.name in self._clusters.known and not self._left(target)]
            await self._endpoints_applied({target: self._write_endpoints(target) for target in known})
            if not endpoints:  # Only now, so that a call that has failed can be repeated.
                del self._draining[app], self._without_streams[app]

    def on_demand(self, callback: Callable[[AppId], None]) -> None:
        self._callback = callback

    def refuse(self, app: AppId, why: str) -> None:
        for target in self._routes:
            if target.app == app:
                self._activator.refuse(target.key, why)

    async def load(self, app: AppId, *, fresh: bool = False) -> Load:
        # The streams of a retired revision are no reason to scale its successor.
        keys = [x.key for x, route in self._routes.items() if x.app == app and x.revision in _revisions(route)]
        self._meter.watch(keys)
        if fresh or not self._meter.complete:
            with contextlib.suppress(AdminError):
                await self._meter.poll()
        return self._meter.load(keys, sum(self._activator.held(key) for key in keys))

    def _demand(self, key: str) -> None:
        self._callback(self._keys[key].app)

    def _needs_cluster(self, route: Route) -> bool:
        """Whether held requests go on through the revision's cluster, which then has to know the endpoints first.
        Only it enforces a concurrency limit, has sessions, and speaks TLS to nodes."""
        return bool(route.max_concurrency or route.sticky or self._ingress.nodes)

    def _lead(self, target: Target) -> None:
        """Tell the activator where requests of a revision go on to."""
        route = self._routes[target]
        # A revision without endpoints that others share the requests with leaves its part to the main one.
        own, main = self._ports.get(target), self._ports.get(Target(route.app, route.revision))
        if ports := own or (main if route.replaceable(target.revision) else None):
            serving = target if own else Target(route.app, route.revision)
            local = tuple(port for port in ports if isinstance(port, int))
            through = serving.name if self._needs_cluster(route) else ""
            self._activator.open(target.key, Way(local, route.h2c, through, route.sticky))
        else:
            self._activator.shut(target.key)
        replaced = ports and ports == main and target.revision not in self._draining.get(route.app, ())
        self.recorder.redirect(route.app, target.revision, route.revision if replaced else target.revision)

    def _timeout(self, target: Target) -> float:
        # A little less than Envoy waits, so that the client is told why.
        return 0.95 * self._routes[target].timeouts.request or ACTIVATION_TIMEOUT

    def _pins_of(self, route: Route) -> tuple[Pin, ...]:
        draining = self._draining.get(route.app, {})
        return pins(route, self._endpoints_of, draining, self._without_streams.get(route.app, ()))

    def _pins_changed(self, route: Route) -> bool:
        return self._pins_of(route) != self._pins.get(route.app, ())

    def _endpoints_of(self, target: Target) -> Sequence[Endpoint]:
        if self._left(target):
            with contextlib.suppress(OSError, ValueError, LookupError):
                return assigned(msgspec.json.decode(self._endpoints_file(target).read_bytes())["resources"][0])
        return self._ports.get(target, ())

    # - files -

    async def _apply(self) -> None:
        """New clusters come before the routes that lead to them, and old ones go after."""
        versions = {
            target: self._write_endpoints(target)
            for target in self._routes
            if (target not in self._written or target.name in self._retired) and not self._left(target)
        }
        self._written.update(self._routes)
        clusters = {
            target.name: cluster(target, route, str(self._endpoints_file(target)), self._ingress.nodes)
            for target, route in self._routes.items()
        }
        limited = {target: route for target, route in self._routes.items() if needs_limiter(self._ingress, route)}
        await self._limiter.add({target.name: clusters[target.name] for target in limited})
        clusters |= {target.name: self._limiter.front_cluster(target, route) for target, route in limited.items()}
        await self._clusters.update(self._clusters.known | clusters)
        await self._endpoints_applied(versions)
        await self._apply_routes()
        now = time.monotonic()
        self._retired = {name: self._retired.get(name, now) for name in self._clusters.known.keys() - clusters.keys()}

    async def _apply_routes(self) -> None:
        current = {route.app: self._pins_of(route) for route in self._list}
        expected = {}
        for listener in (Listener(PUBLIC, True), Listener(INTERNAL, False)):
            routes = table(listener, self._ingress, self._list, current)
            version = self._process.write(f"{listener.name}.json", ROUTES, [routes])
            expected[f"http.{listener.name}.rds.{listener.name}"] = version
        await self._process.applied(expected)
        self._pins = current

    async def _endpoints_applied(self, versions: dict[Target, str]) -> None:
        """Wait for each process that reads these endpoint files."""
        for clusters in (self._clusters, self._limiter.cluster_set):
            await clusters.endpoints_written(versions)

    async def _drop_retired(self) -> None:
        """Have Envoy forget clusters that no route leads to since a while: with a cluster go the requests that still
        wait for a connection of it."""
        async with self._lock:
            due = {name for name, since in self._retired.items() if time.monotonic() - since > LINGER_SECONDS}
            if not due:
                return
            await self._limiter.remove(due)
            await self._clusters.update({name: each for name, each in self._clusters.known.items() if name not in due})
            # Only now: where Envoy did not answer, the next call tries again.
            self._retired = {name: since for name, since in self._retired.items() if name not in due}
            for target in [each for each in self._written if each.name in due]:
                self._written.discard(target)
                self._meter.forget(target.key)
                self._endpoints_file(target).unlink(missing_ok=True)

    def _write_first(self) -> str:
        """What Envoy needs to be there at its start; routes and clusters may be left of an earlier server. Returns the
        version of the listeners."""
        for name, kind in ((CLUSTERS, CLUSTER), (f"{PUBLIC}.json", ROUTES), (f"{INTERNAL}.json", ROUTES)):
            if not (self._folder / name).exists():
                self._process.write(name, kind, [])
        self._certify()
        return self._process.write(LISTENERS, LISTENER, listeners(self._ingress, str(self._folder)))

    def _certify(self) -> None:
        """Write down the certificate, when it is another one than before, or needed for other names. Raises
        CertificateError."""
        if not self._ingress.tls:
            return
        found = self._certificates.current(self._ingress, self._list)
        if found != self._certificate:
            chain, key = found
            contents = {"certificate_chain": {"inline_string": chain}, "private_key": {"inline_string": key}}
            self._process.write(CERTIFICATE, SECRET, [{"name": "apps", "tls_certificate": contents}])
            self._certificate = found

    def _why_no_listener(self, words: str) -> str:
        for port in (self._ingress.port, self._ingress.internal_port):
            if f":{port}'" in words and "in use" in words:
                return port_taken(port)
        return words

    def _left(self, target: Target) -> bool:
        """Has an earlier server told where this one is, and nobody else since? It holds until we are told."""
        unknown = target not in self._ports and target.name in self._clusters.known
        return unknown and self._endpoints_file(target).exists()

    def _endpoints_file(self, target: Target) -> Path:
        return self._folder / "endpoints" / f"{target.key}.json"

    def _write_endpoints(self, target: Target) -> str:
        ports, draining = self._ports.get(target, ()), self._draining.get(target.app, {}).get(target.revision, ())
        return self._process.write(f"endpoints/{target.key}.json", ENDPOINTS, [assignment(target, ports, draining)])


def _revisions(route: Route) -> tuple[int, ...]:
    return route.revision, *(share.revision for share in route.shares)


forward_attributes(__name__)
