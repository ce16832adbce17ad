"""An app that goes to zero as soon as Knative can let it."""

from __future__ import annotations

import asyncio
import signal

from flyte.app import AppEnvironment, Scaling

sleeper = AppEnvironment(name="sleeper", requires_auth=False, scaling=Scaling(replicas=(0, 1), scaledown_after=6))


@sleeper.server
async def serve():
    async def answer(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\nConnection: close\r\n\r\nawake")
        await writer.drain()
        writer.close()

    # The first process of a container gets only the signals that it has asked for.
    ended = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, ended.set)
    async with await asyncio.start_server(answer, "", 8080):
        await ended.wait()
