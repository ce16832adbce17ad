"""Carries a job's API calls and transfers to the server over TLS, so that its tasks need no certificate authority.

They connect to their own node in plain HTTP. The supervisor opens a connection to the server's job listener for each.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import socket
from collections.abc import Awaitable, Callable
from urllib.parse import urlsplit

from wingbeat.machine.system.socket_owners import peer_uid
from wingbeat.network.host_names import RELAY_HOST

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
SERVICES = ("api", "data")
"""In the order of their ports on the node, which are consecutive."""
ENDPOINT_VARIABLE = "_U_EP_OVERRIDE"
BACKLOG = 1024


def listen(env: dict[str, str]) -> list[socket.socket]:
    """A listener for each of `SERVICES`. Changes `env` so that a launch finds the API there. Raises OSError."""
    while True:
        api = socket.create_server((RELAY_HOST, 0), backlog=BACKLOG)
        port = api.getsockname()[1]
        try:
            data = socket.create_server((RELAY_HOST, port + 1), backlog=BACKLOG)
            break
        except (OSError, OverflowError):
            api.close()
    env[ENDPOINT_VARIABLE] = f"http://{RELAY_HOST}:{port}{urlsplit(env[ENDPOINT_VARIABLE]).path}"
    for name in {"no_proxy", "NO_PROXY"} & {*env}:
        env[name] += "" if env[name] == "*" else f",{RELAY_HOST}"
    return [api, data]


async def serve(listeners: list[socket.socket], connect: Callable[[str], Awaitable[Streams]]) -> None:
    """Relay the connections of this user, and no other. `connect` opens one to a service, or raises OSError."""

    async def relay(service: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
            peer = writer.get_extra_info("peername")
            if peer and peer_uid(peer, writer.get_extra_info("sockname")) == os.geteuid():
                await splice((reader, writer), await connect(service))

    for service, listener in zip(SERVICES, listeners, strict=True):
        await asyncio.start_server(functools.partial(relay, service), sock=listener, backlog=BACKLOG)


async def splice(one: Streams, other: Streams) -> None:
    """Copy in both directions, until either connection ends."""

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(1 << 18):
                writer.write(data)
                await writer.drain()

    await asyncio.gather(copy(one[0], other[1]), copy(other[0], one[1]))
