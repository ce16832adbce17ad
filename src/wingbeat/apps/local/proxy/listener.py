"""The fallback proxy's listener: HTTP/1.1, HTTP/2 and WebSockets on one port, with or without TLS.

The first bytes of a connection select its protocol. HTTP/1 goes to `Http1Server` and HTTP/2 to hypercorn.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
import sys
from collections.abc import Callable
from typing import Any, cast

from h2.settings import SettingCodes
from hypercorn.app_wrappers import ASGIWrapper
from hypercorn.asyncio.tcp_server import TCPServer
from hypercorn.asyncio.worker_context import WorkerContext
from hypercorn.config import Config as HypercornConfig
from hypercorn.protocol import ProtocolWrapper
from hypercorn.protocol.h2 import H2Protocol

from wingbeat.apps.local.proxy.application import Application
from wingbeat.apps.local.proxy.http1 import Http1Server

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HEAD_SECONDS = 30.0
TLS_HANDSHAKE = b"\x16"


class Listener:
    def __init__(
        self, application: Application, host: str, port: int, tls: Callable[[], ssl.SSLContext] | None
    ) -> None:
        self.application = application
        self._address = (host, port)
        self._tls = tls
        self._http2 = HypercornConfig()
        self._http2.include_server_header = self._http2.include_date_header = False
        self._http2.keep_alive_timeout = 3600
        self._http2.keep_alive_max_requests = sys.maxsize
        self._context = WorkerContext(None)
        self._accepting: asyncio.Task[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    def bind(self) -> None:
        """Take the port. Whoever connects waits for `open`. Raises OSError."""
        family = socket.AF_INET6 if ":" in self._address[0] else socket.AF_INET
        server = socket.create_server(self._address, family=family, backlog=2048)
        server.setblocking(False)
        self._socket = server

    def open(self) -> None:
        """Let clients in; once is enough."""
        if self._accepting is None:
            self._accepting = self.run(self._accept(self._socket))

    def run(self, work: Any) -> asyncio.Task[None]:
        """Have it done apart."""
        task: asyncio.Task[None] = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _accept(self, server: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            client, _ = await loop.sock_accept(server)
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.run(self._welcome(client))

    async def _welcome(self, client: socket.socket) -> None:
        """Hand it to asyncio, with TLS where it begins with that."""
        loop = asyncio.get_running_loop()
        with contextlib.suppress(OSError, TimeoutError):
            encrypted = self._tls is not None and await _peek(client) == TLS_HANDSHAKE
            context = self._tls() if encrypted and self._tls else None
            application = self.application.of_connection(client.getpeername()[:2], client.getsockname()[:2])
            await loop.connect_accepted_socket(lambda: _Connection(self, application), client, ssl=context)

    def http1(self, application: Application, transport: asyncio.Transport, data: bytes) -> None:
        reader, writer = _streams(transport, data)
        self.run(Http1Server(application, reader, writer, require_tls=self._tls is not None).run())

    def http2(self, application: Application, transport: asyncio.Transport, data: bytes) -> None:
        loop = asyncio.get_running_loop()
        reader, writer = _streams(transport, data)
        app = ASGIWrapper(cast(Any, application))
        self.run(_Http2Server(app, loop, self._http2, self._context, {}, reader, writer).run())


class _Http2Server(TCPServer):  # type: ignore[misc]
    """Never offers WebSockets over HTTP/2 (RFC 8441) to a TLS client, since the proxy tunnels only HTTP/1.1 upgrades.
    Hypercorn has no setting for that, so the offer is removed before its first frame."""

    @property
    def protocol(self) -> ProtocolWrapper:
        return self._wrapper

    @protocol.setter
    def protocol(self, wrapper: ProtocolWrapper) -> None:
        self._wrapper = wrapper
        if isinstance(wrapper.protocol, H2Protocol):
            del wrapper.protocol.connection.local_settings[SettingCodes.ENABLE_CONNECT_PROTOCOL]


async def _peek(client: socket.socket) -> bytes:
    """The first byte that a client sends; it is still there to be read."""
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(HEAD_SECONDS):
        while True:
            with contextlib.suppress(BlockingIOError):
                return client.recv(1, socket.MSG_PEEK)
            ready = asyncio.Event()
            loop.add_reader(client, ready.set)
            try:
                await ready.wait()
            finally:
                loop.remove_reader(client)


def _streams(transport: asyncio.Transport, data: bytes) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader(loop=loop)
    protocol = asyncio.StreamReaderProtocol(reader, loop=loop)
    transport.set_protocol(protocol)
    protocol.connection_made(transport)
    protocol.data_received(data)
    return reader, asyncio.StreamWriter(transport, protocol, reader, loop)


class _Connection(asyncio.Protocol):
    """Reads the first bytes, then gives the connection to who speaks it."""

    def __init__(self, listener: Listener, application: Application) -> None:
        self._listener, self._application = listener, application
        self._buffer = b""
        self._transport: Any = None
        self._timer = asyncio.get_running_loop().call_later(HEAD_SECONDS, self._abort)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def connection_lost(self, exc: Exception | None) -> None:
        self._timer.cancel()

    def _abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        if self._buffer.startswith(PREFACE):
            self._timer.cancel()
            self._listener.http2(self._application, self._transport, self._buffer)
            return
        if not PREFACE.startswith(self._buffer):
            self._timer.cancel()
            self._listener.http1(self._application, self._transport, self._buffer)
