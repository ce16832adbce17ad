"""Combines the events of many actions into few calls to Flyte's events service."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from connectrpc.code import Code
from connectrpc.errors import ConnectError

INTERVAL = 0.2
"""Seconds between calls, unless a batch fills up. After a pause, events are sent at once."""
MAX_ACTIONS = 64
_NOT_ABOUT_CONTENT = (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.UNAUTHENTICATED, Code.PERMISSION_DENIED)


class _Batch:
    def __init__(self) -> None:
        self.parts: list[list[Any]] = []
        self.full = asyncio.Event()
        self.result: asyncio.Task[None]


class Batcher:
    def __init__(self, record: Callable[[list[Any]], Awaitable[None]]) -> None:
        self._record = record
        self._open: _Batch | None = None
        self._next_call = 0.0
        self._calls: set[asyncio.Task[None]] = set()

    async def send(self, events: list[Any]) -> None:
        """Returns once the events of one action are recorded. Raises ConnectError."""
        if (batch := self._open) is None:
            batch = self._open = _Batch()
            batch.result = asyncio.create_task(self._call(batch), name="event batch")
            self._calls.add(batch.result)
            batch.result.add_done_callback(self._calls.discard)
        batch.parts.append(events)
        if len(batch.parts) == MAX_ACTIONS:
            self._open = None
            batch.full.set()
        try:
            await asyncio.shield(batch.result)
        except ConnectError as error:
            if len(batch.parts) == 1 or error.code in _NOT_ABOUT_CONTENT:
                raise
            await self._record(events)  # The cause may be another action's events, or the size of the batch.

    async def _call(self, batch: _Batch) -> None:
        try:
            async with asyncio.timeout_at(self._next_call):
                await batch.full.wait()
        except TimeoutError:
            if self._open is batch:
                self._open = None
        self._next_call = asyncio.get_running_loop().time() + INTERVAL
        await self._record([event for part in batch.parts for event in part])

    async def close(self) -> None:
        for call in self._calls:
            call.cancel()
        await asyncio.gather(*self._calls, return_exceptions=True)
