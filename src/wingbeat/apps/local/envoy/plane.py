"""The data plane: writes Envoy's files, waits until they are taken up, and keeps the process alive."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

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
from wingbeat.apps.local.envoy.lookup import RouteLookup
from wingbeat.apps.local.envoy.meter import Meter
from wingbeat.apps.local.envoy.parts import Target
from wingbeat.apps.local.envoy.process import CLUSTER, MAX_LOG, EnvoyProcess
from wingbeat.apps.local.envoy.responses import ResponseLog
from wingbeat.apps.local.envoy.resuming import resume_name
from wingbeat.apps.local.envoy.route_index import RouteIndex
from wingbeat.apps.local.envoy.routes import Listener, needs_limiter, resume_table, table
from wingbeat.apps.local.envoy.sessions import Draining, Pin, load_draining, pins, save_draining
from wingbeat.apps.local.envoy.working_set import WorkingSet
from wingbeat.apps.local.wording import port_taken
from wingbeat.apps.recorder import Recorder
from wingbeat.concurrency.supervisor import supervise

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
    """See `SessionDataPlane` and `LookupDataPlane`. `folder` is for files, `runtime_dir` for sockets, so its path must
    be short.

    The index and the activator know all apps, and Envoy only the `WorkingSet`. An app with endpoints is always in
    Envoy, so it is served without a server. Envoy's routes, clusters and endpoints change only under the lock."""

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
        self._meter = Meter(self._admin)
        self.recorder = Recorder()
        self._responses = ResponseLog(folder, self._admin, self.recorder)
        self._index = RouteIndex(ingress)
        self._lookup = RouteLookup(ingress, self._index, self.recorder, self._load_routes)
        self._activator = Activator(
            self._demand,
            hop_header=HOP_HEADER,
            address_header=ADDRESS_HEADER,
            max_held=max_held,
            lookup=self._lookup.answer,
        )
        self._working_set = WorkingSet(self._is_busy)
        self._loaded: set[AppId] = set()
        """The apps whose routes Envoy has accepted."""
        self._resumable: set[AppId] = set()
        """Those among them that are also in the tables for resumed requests."""
        self._targets: dict[AppId, list[Target]] = {}
        self._timeouts: dict[str, float] = {}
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
        self._keeps_certificate = False
        """An adopted Envoy's certificate has the apps' names, which this server knows only once it has the routes."""
        self._callback: Callable[[AppId], None] = lambda app: None
        self._on_lookup: Callable[[AppId], None] = lambda app: None
        self._lock = asyncio.Lock()
        self._tasks: list[asyncio.Task[None]] = []

    # - life -

    async def start(self) -> None:
        config = bootstrap(str(self._folder), str(self._sockets))
        adopted = await self._process.adopt_running(config, workers=self._ingress.workers)
        self._keeps_certificate = adopted and self._ingress.authority and (self._folder / CERTIFICATE).exists()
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
                await self._unload_idle()
                await self._drop_retired()
            except (AdminError, DataPlaneError, DataPlaneUnavailable, OSError) as error:
                self._log.warning("clusters_kept", error=str(error))
            await asyncio.sleep(FILE_SECONDS)

    # - what it is told -

    async def set_routes(self, routes: Sequence[Route]) -> None:
        async with self._lock:
            changed = self._index.update(routes)
            self._lookup.ready.set()
            if deleted := {app for app in self._draining if app not in self._index.routes}:
                self._draining = {app: each for app, each in self._draining.items() if app not in deleted}
                save_draining(self._folder / DRAINING, self._draining)
            for app in changed:
                self._working_set.touch(app)
            self._update_targets(changed)
            self._keeps_certificate = False
            self._certify()
            await self._reroute()

    def _update_targets(self, apps: Collection[AppId]) -> None:
        """Derive the revisions of these apps again, and tell the activator."""
        successors = {}
        without_cluster = []
        for app in apps:
            route, before = self._index.routes.get(app), self._targets.pop(app, [])
            for target in before:
                key = target.key
                del self._routes[target], self._keys[key], self._timeouts[key]
            if route is not None:
                self._add_targets(route)
            for target in before:
                if target not in self._routes and route is not None:
                    successors[target.key] = Target(app, route.revision).key
                if target not in self._routes and target not in self._written:
                    without_cluster.append(target)
        self._activator.expect(self._timeouts, successors)
        for target in without_cluster:
            self._forget(target)

    def _forget(self, target: Target) -> None:
        """For a revision that has neither a route nor a cluster."""
        self._meter.forget(target.key)
        self._activator.forget(target.key)

    def _add_targets(self, route: Route) -> None:
        numbers = dict.fromkeys((*_revisions(route), *self._draining.get(route.app, ())))
        self._targets[route.app] = [Target(route.app, number) for number in numbers]
        for target in self._targets[route.app]:
            key = target.key
            self._routes[target] = route
            self._keys[key] = target
            self._timeouts[key] = self._timeout(target)
            if not self._needs_cluster(route):
                self._lead(target)

    def _routes_of(self, *apps: AppId) -> dict[Target, Route]:
        return {target: self._routes[target] for app in apps for target in self._targets.get(app, ())}

    async def _reroute(self) -> None:
        apps, resumable = self._working_set.choose(self._index.routes)
        self._update_targets(apps)  # Their draining revisions may have changed.
        await self._apply(apps, resumable)
        for target, route in self._routes_of(*apps).items():
            if self._needs_cluster(route):
                self._lead(target)

    def _is_busy(self, app: AppId) -> bool:
        targets = self._targets[app]
        if app in self._draining or any(map(self._endpoints_of, targets)):
            return True
        keys = [target.key for target in targets]
        return any(map(self._activator.held, keys)) or self._meter.load(keys, 0).in_flight > 0

    async def _load_routes(self, app: AppId) -> None:
        """Returns when a request for the app can resume."""
        if app in self._targets and not self._is_busy(app):
            self._on_lookup(app)
        self._working_set.look_up(app)  # All lookups that wait for the lock share one update.
        async with self._lock:
            self._working_set.look_up(app)
            if app not in self._resumable:
                await self._reroute()
                self._working_set.look_up(app)  # A slow update must not use up the request's time.

    async def _unload_idle(self) -> None:
        async with self._lock:
            apps, _ = self._working_set.choose(self._index.routes)
            if apps != self._loaded:
                await self._reroute()

    async def set_endpoints(self, app: AppId, revision: int, ports: Sequence[Endpoint]) -> None:
        target = Target(app, revision)
        if self._ports.get(target) == tuple(ports):
            return
        if ports or self._ports.get(target):
            self._working_set.touch(app)
        self._ports[target] = tuple(ports)
        # Whoever waits goes on now, and not when Envoy has read the files of all apps that wake at the same time.
        for each, route in self._routes_of(app).items():
            if not (ports and self._needs_cluster(route)):
                self._lead(each)
        async with self._lock:
            if target in self._routes:
                if app in self._loaded and self._pins_changed(self._routes[target]):
                    # First, or a session could begin that no route knows.
                    await self._apply_routes(self._loaded, self._resumable)
                elif ports and app not in self._loaded:
                    await self._reroute()
            # A revision that no route leads to any more is told too: a replica goes when Envoy has let go of it.
            if target in self._written or target.name in self._clusters.known:
                await self._endpoints_applied({target: self._write_endpoints(target)})
                for each, route in self._routes_of(app).items():
                    if self._needs_cluster(route):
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
            self._working_set.touch(app)
            if app in self._index.routes and self._pins_changed(self._index.routes[app]):
                await self._reroute()
            targets = (Target(app, revision) for revision in {*before, *endpoints})
            known = [target for target in targets if target.name in self._clusters.known and not self._left(target)]
            await self._endpoints_applied({target: self._write_endpoints(target) for target in known})
            if not endpoints:  # Only now, so that a call that has failed can be repeated.
                del self._draining[app], self._without_streams[app]

    def on_demand(self, callback: Callable[[AppId], None]) -> None:
        self._callback = callback

    def on_lookup(self, callback: Callable[[AppId], None]) -> None:
        self._on_lookup = callback

    def refuse(self, app: AppId, why: str) -> None:
        for target in self._routes_of(app):
            self._activator.refuse(target.key, why)

    async def load(self, app: AppId, *, fresh: bool = False) -> Load:
        # The streams of a retired revision are no reason to scale its successor.
        keys = [x.key for x, route in self._routes_of(app).items() if x.revision in _revisions(route)]
        self._meter.watch(keys)
        if fresh or not self._meter.complete:
            with contextlib.suppress(AdminError):
                await self._meter.poll()
        return self._meter.load(keys, sum(self._activator.held(key) for key in keys))

    def _demand(self, key: str) -> None:
        app = self._keys[key].app
        self._working_set.touch(app)
        self._callback(app)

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

    async def _apply(self, apps: set[AppId], resumable: set[AppId]) -> None:
        """New clusters come before the routes that lead to them, and old ones go after."""
        routes = self._routes_of(*apps)
        versions = {
            target: self._write_endpoints(target)
            for target in routes
            if (target not in self._written or target.name in self._retired) and not self._left(target)
        }
        self._written.update(routes)
        clusters = {
            target.name: cluster(target, route, str(self._endpoints_file(target)), self._ingress.nodes)
            for target, route in routes.items()
        }
        limited = {target: route for target, route in routes.items() if needs_limiter(self._ingress, route)}
        await self._limiter.add({target.name: clusters[target.name] for target in limited})
        clusters |= {target.name: self._limiter.front_cluster(target, route) for target, route in limited.items()}
        await self._clusters.update(self._clusters.known | clusters)
        await self._endpoints_applied(versions)
        await self._apply_routes(apps, resumable)
        now = time.monotonic()
        self._retired = {name: self._retired.get(name, now) for name in self._clusters.known.keys() - clusters.keys()}

    async def _apply_routes(self, apps: set[AppId], resumable: set[AppId]) -> None:
        routes = [self._index.routes[app] for app in sorted(apps) if app in self._index.routes]
        resuming = [route for route in routes if route.app in resumable]
        current = {route.app: self._pins_of(route) for route in routes}
        tables = []
        for listener in (Listener(PUBLIC, True), Listener(INTERNAL, False)):
            tables.append(table(listener, self._ingress, routes, current, self._index))
            if resumable or self._resumable:
                tables.append(resume_table(listener, self._ingress, resuming, current, self._index))
        # If the wait fails, Envoy may have either version.
        self._loaded, self._resumable = self._loaded & apps, set()
        expected = {}
        for each in tables:
            name = each["name"]
            expected[f"http.{name}.rds.{name}"] = self._process.write(f"{name}.json", ROUTES, [each])
        await self._process.applied(expected)
        self._pins, self._loaded, self._resumable = current, apps, resumable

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
                if target in self._routes:
                    self._meter.cluster_removed(target.key)
                else:
                    self._forget(target)
                self._endpoints_file(target).unlink(missing_ok=True)

    def _write_first(self) -> str:
        """What Envoy needs to be there at its start; routes and clusters may be left of an earlier server. Returns the
        version of the listeners."""
        tables = (PUBLIC, INTERNAL, resume_name(PUBLIC), resume_name(INTERNAL))
        for name, kind in ((CLUSTERS, CLUSTER), *((f"{each}.json", ROUTES) for each in tables)):
            if not (self._folder / name).exists():
                self._process.write(name, kind, [])
        self._certify()
        return self._process.write(LISTENERS, LISTENER, listeners(self._ingress, str(self._folder)))

    def _certify(self) -> None:
        """Write down the certificate, when it is another one than before, or needed for other names. Raises
        CertificateError."""
        if not self._ingress.tls or self._keeps_certificate:
            return
        found = self._certificates.current(self._ingress, self._index.routes.values())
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
