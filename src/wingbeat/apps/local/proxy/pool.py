"""Idle connections to replicas, kept for the next request."""

from __future__ import annotations

import asyncio

from wingbeat.apps.local.proxy.upstream import Http1, Http2

IDLE_SECONDS = 1.0
"""Below the keep-alive timeouts of common servers."""

Upstream = Http1 | Http2


class Pool:
    def __init__(self) -> None:
        self._idle: dict[tuple[int, type[Upstream]], dict[Upstream, asyncio.TimerHandle]] = {}
        self._ports: set[int] = set()

    def set_ports(self, ports: set[int]) -> None:
        """Keep connections to these ports only: a replica drains until it has none."""
        self._ports = ports
        for (port, _), idle in list(self._idle.items()):
            if port not in ports:
                for upstream in list(idle):
                    self._expire(port, upstream)

    async def acquire(self, port: int, kind: type[Upstream], *, reuse: bool) -> Upstream:
        """The most recently used connection, or a new one. Raises OSError."""
        while reuse and (idle := self._idle.get((port, kind))):
            upstream = next(reversed(idle))
            self._remove(port, upstream)
            if await _still_idle(upstream):
                return upstream
        return kind(*await asyncio.open_connection("127.0.0.1", port))

    def release(self, port: int, upstream: Upstream) -> None:
        if not upstream.reusable or port not in self._ports:
            upstream.close()
            return
        timer = asyncio.get_running_loop().call_later(IDLE_SECONDS, self._expire, port, upstream)
        self._idle.setdefault((port, type(upstream)), {})[upstream] = timer

    def _expire(self, port: int, upstream: Upstream) -> None:
        self._remove(port, upstream)
        upstream.close()

    def _remove(self, port: int, upstream: Upstream) -> None:
        key = port, type(upstream)
        self._idle[key].pop(upstream).cancel()
        if not self._idle[key]:
            del self._idle[key]


async def _still_idle(upstream: Upstream) -> bool:
    """Whether the app has neither closed the connection nor sent anything. If it has, the connection is closed."""
    idle = False
    try:
        async with asyncio.timeout(0):
            await upstream.reader.read(1)
    except OSError as error:
        idle = isinstance(error, TimeoutError)
    finally:
        if not idle:
            upstream.close()
    return idle
