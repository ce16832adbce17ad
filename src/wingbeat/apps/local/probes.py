"""Does a replica answer?"""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import ssl

import msgspec

SILENT = "it is not listening yet"
PROBE_SECONDS = 2.0
"""A probe that takes longer has failed."""


async def accepts(port: int, host: str = "127.0.0.1") -> bool:
    """Does something accept connections there?"""
    try:
        _, writer = await asyncio.wait_for(asyncio.open_connection(host, port), PROBE_SECONDS)
    except (OSError, TimeoutError):
        return False
    writer.close()
    return True


async def answers(port: int, path: str) -> str:
    """Why a replica is not ready yet, in words; empty when it is. With a path it has to answer there with a status
    from 200 to 399, as on a cluster."""
    if not await accepts(port):
        return SILENT
    return await _check(http.client.HTTPConnection("127.0.0.1", port, timeout=PROBE_SECONDS), path)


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
            return f"its node cannot be reached at {host}:{port}: {error.strerror or 'timed out'}"
        connection = http.client.HTTPSConnection(host, port, timeout=PROBE_SECONDS, context=self.for_requests)
        return await _check(connection, path)


async def _check(connection: http.client.HTTPConnection, path: str) -> str:
    if not path:
        return ""
    try:
        status = await asyncio.to_thread(_get, connection, path)
    except (OSError, http.client.HTTPException) as error:
        return f"{path} is not responding: {error or type(error).__name__}"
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
