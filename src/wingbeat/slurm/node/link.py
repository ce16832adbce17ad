"""The supervisor's connection to the server, which survives restarts of the server."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
import ssl
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from wingbeat.sdk.runtime.ports import notice_silence
from wingbeat.slurm.node import protocol
from wingbeat.slurm.node.protocol import Hello, Server
from wingbeat.slurm.node.relay import Streams

BUSY_BYTES = 1 << 20
BACKLOG_BYTES = 16 << 20
"""Of output that is kept while the server is unreachable. Beyond it, the oldest is dropped."""
CONNECT_SECONDS = 10.0
LONGEST_PAUSE = 5.0
HEARTBEAT_SECONDS = 60.0


class Link:
    """`hello` is sent on each connection. `on_message` gets what the server sends."""

    def __init__(self, folder: Path, hello: Callable[[], Hello], on_message: Callable[[dict[str, Any]], None]) -> None:
        self._folder, self._hello, self._on_message = folder, hello, on_message
        self.server = self._read_server()
        self.problem = ""
        self.own_address = ""
        """This node's, as it reaches the server."""
        self.delivered = asyncio.Event()
        self._writer: asyncio.StreamWriter | None = None
        self._lost_at = time.monotonic()
        self._backlog: deque[dict[str, Any]] = deque()
        self._bytes = self._number = 0
        self._gaps: dict[str, dict[str, Any]] = {}
        """By log: the message that stands for its dropped output."""

    @property
    def seconds_alone(self) -> float:
        return 0.0 if self._writer else time.monotonic() - self._lost_at

    async def drain(self) -> None:
        """Wait while the server is there, but behind. Either its answer or a lost connection ends that."""
        while self._writer is not None and self._bytes > BUSY_BYTES:  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    def undelivered(self) -> list[dict[str, Any]]:
        return sorted([*self._gaps.values(), *self._backlog], key=lambda message: message["number"])

    def post(self, **message: Any) -> None:
        """Deliver it in order, whenever that is possible."""
        self._number = message["number"] = self._number + 1
        self._backlog.append(message)
        self._bytes += len(message.get("data", ""))
        self.delivered.clear()
        while self._bytes > BACKLOG_BYTES:
            oldest = next(at for at, each in enumerate(self._backlog) if "data" in each)
            dropped = self._backlog[oldest]
            del self._backlog[oldest]
            self._bytes -= len(dropped["data"])
            note = f"{time.time_ns() // 1000} S output was dropped here while the server was unreachable\n"
            self._gaps.setdefault(dropped["path"], dropped | {"data": note})
        self.tell(**message)

    def tell(self, **message: Any) -> None:
        """Deliver it only if the server is there."""
        if self._writer is not None:
            protocol.send(self._writer, **message)

    async def run(self) -> None:
        pause = 0.1
        asyncio.get_running_loop().call_later(HEARTBEAT_SECONDS, self._heartbeat)
        while True:
            try:
                reader, writer = await self.connect()
                with contextlib.closing(writer):
                    while (line := await reader.readline()).endswith(b"\n"):
                        self._handle(json.loads(line), writer)
                        pause = 0.1
                self.problem = "it closed the connection"
            except (OSError, ValueError) as error:
                self.problem = str(error) or type(error).__name__
            if self._writer is not None:
                self._writer, self._lost_at = None, time.monotonic()
            await asyncio.sleep(pause * random.uniform(0.5, 1))
            pause = min(2 * pause, LONGEST_PAUSE)

    def _heartbeat(self) -> None:
        """Without a connection it goes through the shared file system, for a server that is up but out of reach."""
        asyncio.get_running_loop().call_later(HEARTBEAT_SECONDS, self._heartbeat)
        self.tell(event="heartbeat")
        if self._writer is None:
            hello = self._hello()
            with contextlib.suppress(OSError):
                os.utime(self._folder / f"{hello.name}.{hello.index}{protocol.OUTPUT}")

    async def connect(self, relay: str = "", *, worker: bool = False) -> Streams:
        """The arguments are those of `Hello`. Raises OSError."""
        with contextlib.suppress(OSError, ValueError):  # A restarted server may have another address.
            self.server = self._read_server()
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(cadata=self.server.authority)
        async with asyncio.timeout(CONNECT_SECONDS):
            reader, writer = await asyncio.open_connection(
                self.server.address,
                self.server.port,
                ssl=tls,
                server_hostname=protocol.SERVER_NAME,
                limit=protocol.MAX_MESSAGE,
            )
        notice_silence(writer)
        self.own_address = writer.get_extra_info("sockname")[0]
        writer.write(self.server.key.encode())
        protocol.send(
            writer, **msgspec.structs.asdict(msgspec.structs.replace(self._hello(), worker=worker, relay=relay))
        )
        return reader, writer

    def _handle(self, message: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        if message["op"] != "received":
            return self._on_message(message)
        self._gaps = {path: gap for path, gap in self._gaps.items() if gap["number"] > message["number"]}
        while self._backlog and self._backlog[0]["number"] <= message["number"]:
            self._bytes -= len(self._backlog.popleft().get("data", ""))
        if self._writer is None:
            self._writer = writer
            for each in self.undelivered():
                self.tell(**each)
        if not self._backlog:
            self.delivered.set()
        return None

    def save(self, path: Path) -> None:
        """Leave what is undelivered for the server to find. Raises OSError."""
        part = path.with_name(f"{path.name}.part")
        with open(os.open(part, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
            json.dump(self.undelivered(), file)
        part.replace(path)

    def _read_server(self) -> Server:
        given = json.loads((self._folder / protocol.SERVER_FILE).read_bytes())
        return Server(*(given[name] for name in Server._fields))
