"""Carries the TCP connections of apps between hosts, over mutual TLS.

The ingress and all jobs of one server present the same self-signed certificate, and accept no other.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import socket
import ssl
import tempfile
from collections.abc import Awaitable, Callable
from typing import cast

from wingbeat.machine.system.socket_owners import peer_uid
from wingbeat.slurm.node.protocol import AppsRoute

Connect = Callable[["Pipe"], Awaitable[object]]
"""Connects a new `Pipe` of the given one to its destination, or answers it. Raises OSError."""
CONNECT_SECONDS = 10.0
BACKLOG = 4096
_FORBIDDEN = b"HTTP/1.1 403 Forbidden\r\nconnection: close\r\n\r\nThis port belongs to another user.\n"


@functools.cache
def tls_context(certificate: str, *, server: bool = False, alpn: str = "") -> ssl.SSLContext:
    """`certificate` is PEM text with its key."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_REQUIRED
    if alpn:
        context.set_alpn_protocols([alpn])
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(certificate)
        file.flush()
        context.load_cert_chain(file.name)
        context.load_verify_locations(file.name)
    return context


class Pipe(asyncio.Protocol):
    """One of two connections that are spliced. An accepted one has `connect`, and the other has it as its `peer`."""

    transport: asyncio.Transport

    def __init__(self, *, connect: Connect | None = None, peer: Pipe | None = None) -> None:
        self._connect, self._peer = connect, peer
        self._early: list[bytes] = []

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        if self._connect is not None:
            self._opening = asyncio.create_task(self._open(self._connect))
        elif (accepted := self._peer) is not None:
            accepted._peer = self
            self.transport.write(b"".join(accepted._early))
            if accepted.transport.is_closing():
                self.transport.close()
            elif accepted._early:
                accepted._early.clear()
                accepted.transport.resume_reading()

    async def _open(self, connect: Connect) -> None:
        with contextlib.suppress(OSError):
            await asyncio.wait_for(connect(self), CONNECT_SECONDS)
        if self._peer is None:
            self.transport.close()

    def data_received(self, data: bytes) -> None:
        if self._peer is None:
            self._early.append(data)
            self.transport.pause_reading()
        elif not self._peer.transport.is_closing():
            self._peer.transport.write(data)

    def pause_writing(self) -> None:
        if self._peer is not None and not self._peer.transport.is_closing():
            self._peer.transport.pause_reading()

    def resume_writing(self) -> None:
        if self._peer is not None and not self._peer.transport.is_closing():
            self._peer.transport.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._peer is not None:
            self._peer.transport.close()


async def forward(listener: socket.socket, host: str, port: int, certificate: str) -> asyncio.Server:
    """Forward the connections of this user, and no other, from a loopback `listener` to the ingress."""
    loop = asyncio.get_running_loop()

    async def connect(accepted: Pipe) -> None:
        peer = accepted.transport.get_extra_info("peername")
        if peer is None or peer_uid(peer, listener.getsockname()) != os.geteuid():
            accepted.transport.write(_FORBIDDEN)
            await asyncio.sleep(0.1)  # Closing with an unread request would reset the connection.
            return
        tls = tls_context(certificate)
        await loop.create_connection(lambda: Pipe(peer=accepted), host, port, ssl=tls)

    return await loop.create_server(lambda: Pipe(connect=connect), sock=listener, backlog=BACKLOG)


def listen_for_apps(route: AppsRoute, env: dict[str, str]) -> socket.socket:
    """A listener for `forward` on this node. Changes `env` so that a launch finds apps through it."""
    listener = socket.create_server(("127.0.0.1", 0), backlog=BACKLOG)
    if (pattern := env.get(route.variable, "")).startswith(f"{route.local_url}/"):
        env[route.variable] = f"http://127.0.0.1:{listener.getsockname()[1]}{pattern.removeprefix(route.local_url)}"
    return listener
