"""Envoy's admin socket: what it has taken up, and what passes through it."""

from __future__ import annotations

import asyncio
from pathlib import Path

import h11

from wingbeat.apps.local import unix_http


class AdminError(Exception):
    """Envoy does not answer, or refuses."""


class Admin:
    def __init__(self, socket: Path) -> None:
        self._socket = socket

    async def call(self, method: str, path: str) -> str:
        """The answer's body. Raises AdminError."""
        try:
            async with asyncio.timeout(10):
                status, _, body = await unix_http.request(self._socket, method, path)
        except (OSError, h11.ProtocolError) as error:
            raise AdminError(f"Envoy is not responding on {self._socket}: {str(error) or 'timed out'}") from error
        if status != 200:
            raise AdminError(f"Envoy refused {path}: {body[:200]}")
        return body

    async def statistics(self, pattern: str = "", kind: str = "All", *, used_only: bool = False) -> dict[str, str]:
        """Names and values of the statistics that match a regular expression."""
        text = await self.call("GET", f"/stats?type={kind}&filter={pattern}{'&usedonly' * used_only}")
        return {name: value.strip('"') for name, _, value in (line.partition(": ") for line in text.splitlines())}
