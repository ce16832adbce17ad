"""A local back end on a real machine, with a data plane that only remembers what it is told."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
import structlog

from wingbeat.apps.backend import AppId, Observation, Revision, RevisionPhase
from wingbeat.apps.local.backend import LocalBackend, LocalSettings
from wingbeat.apps.local.dataplane import Ingress, Load, Route
from wingbeat.apps.local.envoy import EnvoyDataPlane
from wingbeat.apps.local.launcher import LaunchSettings
from wingbeat.apps.local.ports import free_port
from wingbeat.apps.local.replica import ReplicaSettings
from wingbeat.machine import BudgetSettings, LocalMachine
from wingbeat.plugins.process import OnePlace

HELLO = AppId("local", "shop", "development", "hello")

SERVE = """
import http.server, os, sys
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_GET(self):
        if self.path == "/slow":
            import time; time.sleep(1)
        if self.path == "/exit":
            os._exit(3)
        body = f"{os.environ.get('SAYS', 'hello')} {os.getpid()}".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    def log_message(self, *_): pass
print("starting", os.environ.get("SAYS"), flush=True)
http.server.ThreadingHTTPServer(("0.0.0.0", int(os.environ["PORT"])), Handler).serve_forever()
"""


class Plane:
    """Does what its caller tells it, and asks the replicas directly."""

    def __init__(self) -> None:
        self.routes: dict[AppId, Route] = {}
        self.endpoints: dict[tuple[AppId, int], tuple[int, ...]] = {}
        self.history = []
        """The endpoints after each change."""
        self.loads: dict[AppId, Load] = {}
        self.refused: list[str] = []
        self._demand: Callable[[AppId], None] = lambda _: None
        self._waiting: list[AppId] = []

    async def start(self) -> None: ...

    async def close(self, *, keep: bool) -> None: ...

    async def set_routes(self, routes: Sequence[Route]) -> None:
        self.routes = {route.app: route for route in routes}

    async def set_endpoints(self, app: AppId, revision: int, ports: Sequence[int]) -> None:
        self.endpoints[app, revision] = tuple(ports)
        self.history.append(dict(self.endpoints))

    def refuse(self, app: AppId, why: str) -> None:
        self.refused.append(why)

    async def load(self, app: AppId, *, fresh: bool = False) -> Load:
        return self.loads.get(app, Load(in_flight=self._waiting.count(app)))

    def on_demand(self, callback: Callable[[AppId], None]) -> None:
        self._demand = callback

    # - for tests -

    def ports(self, app: AppId) -> tuple[int, ...]:
        """Where a request for the app goes now."""
        route = self.routes.get(app)
        return self.endpoints.get((app, route.revision), ()) if route and not route.stopped else ()

    async def ask(self, app: AppId = HELLO, path: str = "/") -> str:
        """What the app answers; it is woken for that."""
        if not self.ports(app):
            self._demand(app)
        self._waiting.append(app)  # As in a real proxy, or a slow start would count as idle time.
        try:
            await until(lambda: self.ports(app))
        finally:
            self._waiting.remove(app)
        return await self.ask_port(self.ports(app)[0], path)

    async def ask_port(self, port: int, path: str) -> str:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(f"GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".encode())
        answer = await reader.read()
        writer.close()
        return answer.partition(b"\r\n\r\n")[2].decode()


class NoSecrets:
    async def value(self, app: AppId, group: str, key: str) -> bytes | None:
        return b"swordfish" if key == "password" else None


class House:
    def __init__(self, root: Path, short: Path, marker: str) -> None:
        self.root = root
        self.short = short
        self.marker = marker
        self.plane: Any = Plane()
        self.machine: LocalMachine
        self.backend: LocalBackend

    def with_envoy(self, kind: Any = EnvoyDataPlane) -> int:
        """Have real requests reach the apps; returns the port for them."""
        port, internal = unused_ports(2)
        self.plane = kind(
            Ingress(port=port, internal_port=internal),
            folder=self.root / "data-plane",
            runtime_dir=self.short,
            marker=self.marker,
            logger=structlog.get_logger("test"),
        )
        return port

    @asynccontextmanager
    async def open(self, *, keep: bool = False, **settings: Any) -> AsyncIterator[LocalBackend]:
        """A server's life; with `keep` it leaves the apps running."""
        self.machine = LocalMachine(
            self.root / "attempts",
            self.short,
            marker=self.marker,
            budget=settings.pop("budget", BudgetSettings(cpus=2, memory=4 << 30, startups=4)),
            mode=settings.pop("mode", "spawn"),
            interpreter_env=settings.pop("interpreter_env", None),
            orphan_seconds=30,
        )
        places = settings.pop("places", OnePlace(sys.executable))
        log_limit = settings.pop("log_limit", 1 << 20)
        access = settings.pop("storage_access", {})
        settings.setdefault("grace", 2.0)
        await self.machine.start()
        self.backend = LocalBackend(
            self.machine,
            self.plane,
            NoSecrets(),
            LocalSettings(
                root=self.root / "apps",
                launch=LaunchSettings(
                    interpreter=sys.executable, places=places, log_limit=log_limit, storage_access=access
                ),
                replicas=ReplicaSettings(**settings),
            ),
        )
        try:
            await self.backend.start()
            yield self.backend
        finally:
            await self.backend.close(keep=keep)
            await self.machine.stop(keep=keep)

    async def seen(
        self, condition: Callable[[Observation], Any], app: AppId = HELLO, seconds: float = 30
    ) -> Observation:
        """What is seen of the app once the condition holds."""
        deadline = time.monotonic() + seconds
        while True:
            seen = await self.backend.observe(app)
            if condition(seen):
                return seen
            assert time.monotonic() < deadline, f"it did not come true: {seen}"
            await asyncio.sleep(0.01)

    async def ready(self, revision: int = 1, app: AppId = HELLO) -> Observation:
        return await self.seen(lambda seen: seen.serving == revision and phase(seen, revision) == "ready", app)


def phase(seen: Observation, number: int) -> RevisionPhase | None:
    return next((revision.phase for revision in seen.revisions if revision.number == number), None)


def revision(number: int = 1, source: str = SERVE, app: AppId = HELLO, **fields: Any) -> Revision:
    env = {"PATH": os.environ["PATH"], **fields.pop("env", {})}
    base = Revision(
        app=app,
        label=f"{app.name}-{app.project}-{app.domain}",
        number=number,
        deployment_id=f"d{number}",
        spec=b"",
        argv=(sys.executable, "-c", source),
        env=env,
    )
    return msgspec.structs.replace(base, **fields)


def unused_ports(count: int) -> list[int]:
    ports: list[int] = []
    while len(ports) < count:
        ports.append(free_port(ports))
    return ports


async def until(condition: Callable[[], Any], seconds: float = 30.0) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, "it did not come true in time"
        await asyncio.sleep(0.01)
