"""Envoy's admin socket: what it has taken up, and what passes through it."""

from __future__ import annotations

import asyncio
from pathlib import Path


class AdminError(Exception):
    """Envoy does not answer, or refuses."""


class Admin:
    def __init__(self, socket: Path) -> None:
        self._socket = socket

    async def call(self, method: str, path: str) -> str:
        """The answer's body. Raises AdminError."""
        try:
            async with asyncio.timeout(10):
                reader, writer = await asyncio.open_unix_connection(str(self._socket))
                try:
                    writer.write(f"{method} {path} HTTP/1.1\r\nhost: envoy\r\nconnection: close\r\n\r\n".encode())
                    head, _, body = (await reader.read()).partition(b"\r\n\r\n")
                finally:
                    writer.close()
        except (OSError, TimeoutError) as error:
            raise AdminError(f"Envoy is not responding on {self._socket}: {error or 'timed out'}") from error
        status = head.split(b" ", 2)[1:2]
        if status != [b"200"]:
            raise AdminError(f"Envoy refused {path}: {body.decode(errors='replace')[:200]}")
        return (_joined(body) if b"transfer-encoding: chunked" in head.lower() else body).decode()

    async def statistics(self, pattern: str = "", kind: str = "All") -> dict[str, str]:
        """Names and values of the statistics that match a regular expression."""
        text = await self.call("GET", f"/stats?type={kind}&filter={pattern}")
        return {name: value.strip('"') for name, _, value in (line.partition(": ") for line in text.splitlines())}


def _joined(chunks: bytes) -> bytes:
    """A body that came in chunks."""
    body = b""
    while chunks:
        size, _, rest = chunks.partition(b"\r\n")
        length = int(size, 16)
        if not length:
            break
        body, chunks = body + rest[:length], rest[length + 2 :]
    return body
