"""One HTTP/1.1 exchange over a Unix socket. It uses h11, which the server has loaded anyway."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable
from pathlib import Path

import h11

Message = tuple[int, dict[str, str], str]
"""The status (0 for a request), headers and body."""


async def request(path: str | Path, method: str, target: str, headers: Iterable[tuple[bytes, bytes]] = ()) -> Message:
    """Raises OSError or h11.ProtocolError."""
    http = h11.Connection(h11.CLIENT)
    reader, writer = await asyncio.open_unix_connection(path)
    with contextlib.closing(writer):
        writer.write(http.send(h11.Request(method=method, target=target, headers=[(b"host", b"localhost"), *headers])))
        return await receive(http, reader)


async def receive(http: h11.Connection, reader: asyncio.StreamReader) -> Message:
    status, headers, body = 0, {}, b""
    while not isinstance(event := http.next_event(), h11.EndOfMessage):
        if event is h11.NEED_DATA:
            http.receive_data(await reader.read(2**16))
        elif isinstance(event, h11.Request | h11.Response):
            status = getattr(event, "status_code", 0)
            headers = {name.decode(): value.decode("latin-1") for name, value in event.headers}
        elif isinstance(event, h11.Data):
            body += event.data
        else:
            raise ConnectionResetError
    return status, headers, body.decode()
