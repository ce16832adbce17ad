"""Does a replica answer?"""

from __future__ import annotations

import asyncio
import http.client

SILENT = "it is not listening yet"
PROBE_SECONDS = 2.0
"""A probe that takes longer has failed."""


async def accepts(port: int) -> bool:
    """Does something accept connections there?"""
    try:
        _, writer = await asyncio.wait_for(asyncio.open_connection("127.0.0.1", port), PROBE_SECONDS)
    except (OSError, TimeoutError):
        return False
    writer.close()
    return True


async def answers(port: int, path: str) -> str:
    """Why a replica is not ready yet, in words; empty when it is. With a path it has to answer there with a status
    from 200 to 399, as on a cluster."""
    if not await accepts(port):
        return SILENT
    if not path:
        return ""
    try:
        status = await asyncio.to_thread(_get, port, path)
    except (OSError, http.client.HTTPException) as error:
        return f"{path} is not responding: {error or type(error).__name__}"
    return "" if 200 <= status < 400 else f"{path} returned status {status}"


def _get(port: int, path: str) -> int:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PROBE_SECONDS)
    try:
        connection.request("GET", path, headers={"User-Agent": "kube-probe/wingbeat", "Connection": "close"})
        return connection.getresponse().status
    finally:
        connection.close()


def pause(age: float, *, told: bool) -> float:
    """Seconds until the next look at a replica that has been starting for `age` seconds. `told`: we hear when it begins
    to listen, so looks before that only take time from those who start."""
    return 0.05 if age < 15 and not told else 0.25
