"""Does a replica answer? Each probe returns why not, and nothing if it does."""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import os
import ssl
import time
from collections.abc import Callable, Coroutine
from typing import Any, cast

import msgspec

from wingbeat.machine.system.socket_owners import can_tell, peer_uid
from wingbeat.sdk.runtime import readiness


class TimedOut(str):
    """A problem that a replica also has while it is only busy."""

    __slots__ = ()


SILENT = "it is not listening yet"
NO_RESPONSE = TimedOut("it listens, but has not responded yet")
PROBE_SECONDS = 2.0
"""A probe that takes longer has failed."""
FIRST_RESPONSE_SECONDS = 30.0
"""The same for a starting replica. The request waits in its backlog, and is answered as soon as a worker is up."""
LINGER_SECONDS = 0.5
"""For the rest of a response. Servers log a traceback if their client has gone."""


async def accepts(port: int, host: str = "127.0.0.1") -> bool:
    """Does something accept connections there?"""
    return not await _connect(host, port)


async def _connect(host: str, port: int) -> str:
    try:
        _, writer = await asyncio.wait_for(asyncio.open_connection(host, port), PROBE_SECONDS)
    except OSError as error:
        return NO_RESPONSE if isinstance(error, TimeoutError) else SILENT
    with contextlib.suppress(OSError):
        writer.write_eof()
    # The port guard cannot tell whose a closed socket is, and the app would log its reset.
    asyncio.get_running_loop().call_later(LINGER_SECONDS, writer.close)
    return ""


async def answers(port: int, path: str) -> str:
    """Whether it listens and, with a path, responds there with a status from 200 to 399, as on a cluster."""
    problem = await _connect("127.0.0.1", port) or _squatter(port)
    return problem or await _check(http.client.HTTPConnection("127.0.0.1", port, timeout=PROBE_SECONDS), path)


async def responds(
    host: str, port: int, tls: ssl.SSLContext | None, *, h2c: bool, replaces: bool, seconds: float
) -> str:
    """Whether it gives any response; see `wingbeat.sdk.runtime.readiness`."""
    loop, response = asyncio.get_running_loop(), b""
    for request in readiness.requests(h2c):
        exchange = _Exchange(request, readiness.bytes_needed(h2c))
        try:
            async with asyncio.timeout(seconds):
                await loop.create_connection(lambda made=exchange: made, host, port, ssl=tls)
                await exchange.over.wait()
        except OSError as error:
            return NO_RESPONSE if isinstance(error, TimeoutError) else SILENT
        finally:
            exchange.finish()
        if response := exchange.response:
            break
    return (_squatter(port) if tls is None else "") or readiness.problem(response, h2c=h2c, replaces=replaces)


def _squatter(port: int) -> str:
    """Another user can bind a replica's port before it does, and must not get the app's requests."""
    owner = peer_uid(("127.0.0.1", port), ("0.0.0.0", 0)) if can_tell() else None
    return "" if owner in (None, os.geteuid()) else f"a process of uid {owner} has taken its port {port}"


class _Exchange(asyncio.Protocol):
    """Sends a request, and is `over` once `needed` bytes have arrived or the connection has ended."""

    def __init__(self, request: bytes, needed: int) -> None:
        self.response, self.over = b"", asyncio.Event()
        self._request, self._needed = request, needed
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(self._request)

    def data_received(self, data: bytes) -> None:
        self.response = (self.response + data)[: self._needed]
        if len(self.response) == self._needed:
            self.over.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self.over.set()

    def finish(self) -> None:
        if (transport := self._transport) is None or transport.is_closing():
            return
        if not self.response:
            transport.abort()
            return
        with contextlib.suppress(OSError):
            if transport.can_write_eof():  # A server with one thread may be waiting for our next request.
                transport.write_eof()
        asyncio.get_running_loop().call_later(LINGER_SECONDS, transport.abort)


class StartProbe:
    """Polls a starting replica with at most one request open, and backs off after those that it has rejected."""

    def __init__(self, probe: Callable[[], Coroutine[Any, Any, str]]) -> None:
        self._probe = probe
        self._open: asyncio.Task[str] | None = None
        self._problem, self._rejections, self._retry_at = "", 0, 0.0

    async def poll(self) -> str:
        """Returns within a quarter of a second, so that its caller can watch the process meanwhile."""
        if self._open is None:
            if time.monotonic() < self._retry_at:
                return self._problem
            self._open = asyncio.create_task(self._probe())
        if (await asyncio.wait([self._open], timeout=0.25))[1]:
            return NO_RESPONSE
        self._problem, self._open = self._open.result(), None
        if self._problem not in (SILENT, NO_RESPONSE):
            self._rejections += 1
            self._retry_at = time.monotonic() + readiness.retry_delay(self._rejections)
        return self._problem

    def cancel(self) -> None:
        if self._open is not None:
            self._open.cancel()


class NodeProber(msgspec.Struct, frozen=True):
    """Probes a job's `Service`. Both contexts have the ingress's certificate, and the second `PROBE_PROTOCOL`."""

    for_requests: ssl.SSLContext
    for_connections: ssl.SSLContext

    async def answers(self, host: str, port: int, path: str) -> str:
        """As the function `answers`."""
        try:
            async with asyncio.timeout(PROBE_SECONDS):
                reader, writer = await asyncio.open_connection(host, port, ssl=self.for_connections)
                with contextlib.closing(writer):
                    if not await reader.read(1):
                        return SILENT
        except OSError as error:
            problem = f"its node cannot be reached at {host}:{port}: {error.strerror or 'timed out'}"
            return TimedOut(problem) if isinstance(error, TimeoutError) else problem
        connection = http.client.HTTPSConnection(host, port, timeout=PROBE_SECONDS, context=self.for_requests)
        return await _check(connection, path)


async def gateway_runs(host: str, port: int) -> bool | None:
    """Whether a job's gateway closes a connection that sends nothing, which it does however busy the app is. The kernel
    alone accepts it for a suspended job. None if not even that happens."""
    connected = None
    with contextlib.suppress(OSError):
        async with asyncio.timeout(PROBE_SECONDS):
            reader, writer = await asyncio.open_connection(host, port)
            connected = False
            with contextlib.closing(writer), contextlib.suppress(ConnectionError):
                writer.write_eof()
                await reader.read(1)
            return True
    return connected


async def _check(connection: http.client.HTTPConnection, path: str) -> str:
    if not path:
        return ""
    try:
        status = await asyncio.to_thread(_get, connection, path)
    except (OSError, http.client.HTTPException) as error:
        problem = f"{path} is not responding: {error or type(error).__name__}"
        return TimedOut(problem) if isinstance(error, TimeoutError) else problem
    return "" if 200 <= status < 400 else f"{path} returned status {status}"


def _get(connection: http.client.HTTPConnection, path: str) -> int:
    try:
        connection.request("GET", path, headers={"User-Agent": "kube-probe/wingbeat", "Connection": "close"})
        return connection.getresponse().status
    finally:
        connection.close()


def pause(age: float, *, told: bool) -> float:
    """Seconds until the next probe of a replica that has been starting for `age` seconds. `told`: we hear when it
    begins to listen, so earlier probes would only slow its start."""
    return 0.05 if age < 15 and not told else 0.25
