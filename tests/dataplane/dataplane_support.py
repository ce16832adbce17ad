"""A data plane with small apps behind it, for tests."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import shutil
import socket
from collections import Counter
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any
from unittest import mock
from urllib.parse import parse_qsl

import httpx
import msgspec
import structlog
import uvicorn

from wingbeat.apps.backend import AppId
from wingbeat.apps.local.dataplane import DataPlane, Ingress, Route
from wingbeat.apps.local.envoy import EnvoyDataPlane
from wingbeat.apps.local.ports import free_port
from wingbeat.apps.local.proxy.plane import ProxyDataPlane

HELLO = AppId(org="org", project="shop", domain="development", name="hello")
HELLO_HOST = "hello-shop-development.localhost"
HELLO_PATH = "/_app/shop/development/hello"


def route(app: AppId = HELLO, revision: int = 1, **more: Any) -> Route:
    return Route(app=app, revision=revision, **{"label": f"{app.name}-{app.project}-{app.domain}"} | more)


class Planes:
    """One place that data planes are started in, one after the other, as servers are."""

    def __init__(self, kind: type[EnvoyDataPlane] | type[ProxyDataPlane], folder: Path, sockets: Path) -> None:
        self._kind = kind
        self.folder = folder
        port = free_port()
        self.ingress = Ingress(port=port, internal_port=free_port({port}), workers=3, owner_uid=os.geteuid())
        self.public = f"http://127.0.0.1:{self.ingress.port}"
        self.internal = f"http://127.0.0.1:{self.ingress.internal_port}"
        self.path = f"{self.public}{HELLO_PATH}"
        """Of the app `hello`."""
        self.sockets = sockets
        self._last: DataPlane | None = None

    def configure(self, **fields: Any) -> None:
        """Change the ingress of the next data plane."""
        self.ingress = msgspec.structs.replace(self.ingress, **fields)

    async def start(
        self, *routes: Route, on_demand: Callable[[AppId], None] = lambda app: None, **more: Any
    ) -> DataPlane:
        self._last = plane = self._kind(
            self.ingress,
            folder=self.folder,
            runtime_dir=self.sockets,
            marker="tests",
            logger=structlog.get_logger(),
            **more,
        )
        plane.on_demand(on_demand)
        await plane.start()
        if routes:
            await plane.set_routes(routes)
        return plane

    async def serve(self, port: int, **more: Any) -> DataPlane:
        """One running app, `hello`."""
        plane = await self.start(route(**more))
        await plane.set_endpoints(HELLO, 1, [port])
        return plane

    def memory(self) -> int:
        """Bytes that the data plane's process has in use."""
        pid = json.loads((self.folder / "process.json").read_text())["pid"]
        pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE")

    async def close(self) -> None:
        if self._last is not None:
            await self._last.close(keep=False)

    def client(self, host: str = HELLO_HOST, *, inside: bool = False) -> httpx.AsyncClient:
        """Asks for a host name without asking a resolver."""
        base = self.internal if inside else self.public
        return httpx.AsyncClient(base_url=base, headers={"host": host}, timeout=30)


class SharedEnvoy(Planes):
    """A place whose Envoy the next test adopts, as a restarted server does. Between tests, that Envoy has the usual
    ingress and neither routes nor clusters. A test with another ingress gets a new one."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._usual = self.ingress
        self._idle = None

    async def start(self, *routes, **more):
        if self._idle and self.ingress != self._usual:
            await self.close()
        self._idle = None
        return await super().start(*routes, **more)

    async def end_test(self):
        try:
            if self._last and self.ingress == self._usual:
                await self._last.set_routes([])
                with mock.patch("wingbeat.apps.local.envoy.plane.LINGER_SECONDS", -1):
                    await self._last._drop_retired()
                await self._last._limiter.close(keep=False)
                await self._last.close(keep=True)
                self._idle, self._last = self._last._process, None
        finally:
            self.ingress = self._usual
            if self._last:
                await self.close()

    async def close(self):
        await super().close()
        if self._idle:
            await self._idle.end()
        self._idle = self._last = None
        shutil.rmtree(self.folder, ignore_errors=True)


@contextlib.asynccontextmanager
async def running(app: Any) -> AsyncIterator[int]:
    """An ASGI application on a port of its own: HTTP/1.1 and WebSockets."""
    server = uvicorn.Server(
        uvicorn.Config(app, port=0, lifespan="off", log_config=None, access_log=False, timeout_graceful_shutdown=1)
    )
    server.capture_signals = contextlib.nullcontext  # type: ignore[method-assign]
    task = asyncio.create_task(server.serve())
    while not server.started:
        await asyncio.sleep(0.005)
    try:
        yield server.servers[0].sockets[0].getsockname()[1]
    finally:
        server.should_exit = True
        await task


async def answer(send: Any, body: bytes, status: int = 200, headers: list[tuple[bytes, bytes]] | None = None) -> None:
    await send({"type": "http.response.start", "status": status, "headers": headers or []})
    await send({"type": "http.response.body", "body": body})


async def read(receive: Any) -> int:
    """Take a request's body, and return its length."""
    length = 0
    while True:
        message = await receive()
        length += len(message.get("body", b""))
        if not message.get("more_body"):
            return length


def says(text: str) -> Any:
    """An application that says always the same."""

    async def app(scope: Any, receive: Any, send: Any) -> None:
        await read(receive)
        await answer(send, text.encode())

    return app


async def mirror(scope: Any, receive: Any, send: Any) -> None:
    """Tells what it was asked. The query may hold `status`, and headers of the answer."""
    length = await read(receive)
    asked = {name.decode(): value.decode() for name, value in scope["headers"]}
    seen = {
        "method": scope["method"],
        "path": scope["raw_path"].decode(),
        "query": scope["query_string"].decode(),
        "headers": asked,
        "length": length,
    }
    wanted = parse_qsl(scope["query_string"].decode())
    status = int(dict(wanted).get("status", 200))
    headers = [(name.encode(), value.encode()) for name, value in wanted if name != "status"]
    await answer(send, json.dumps(seen).encode(), status, headers)


class _Small(asyncio.Protocol):
    """Answers each request without a body, at once. One read holds whole requests here, since nobody sends in parts."""

    def __init__(self, body: bytes) -> None:
        self._answer = b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%b" % (len(body), body)

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._transport.write(self._answer * data.count(b"\r\n\r\n"))


@contextlib.asynccontextmanager
async def small_server(body: bytes) -> AsyncIterator[int]:
    """For many requests in little time. Unlike asyncio's server, it also serves who connected just before it closed."""
    loop = asyncio.get_running_loop()
    accepted = []

    def accept():
        with contextlib.suppress(BlockingIOError):
            while True:
                connection, _ = listener.accept()
                accepted.append(loop.create_task(loop.connect_accepted_socket(lambda: _Small(body), connection)))

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        loop.add_reader(listener, accept)
        try:
            yield listener.getsockname()[1]
        finally:
            loop.remove_reader(listener)
            accept()
    await asyncio.gather(*accepted)


async def ask_often(planes: Planes, count: int, clients: int = 8) -> Counter[bytes]:
    """Ask the app `hello` so often, and count the bodies of the answers; others than 200 by their status line."""
    found: Counter[bytes] = Counter()

    async def ask(times: int) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", planes.ingress.port)
        for _ in range(times):
            writer.write(f"GET / HTTP/1.1\r\nhost: {HELLO_HOST}\r\n\r\n".encode())
            head = await reader.readuntil(b"\r\n\r\n")
            length = int(head.lower().partition(b"content-length:")[2].split(b"\r\n")[0])
            body = await reader.readexactly(length)
            found[body if head.startswith(b"HTTP/1.1 200 ") else head.split(b"\r\n")[0]] += 1
        writer.close()

    await asyncio.gather(*(ask(count // clients) for _ in range(clients)))
    return found
