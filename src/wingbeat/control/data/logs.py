"""What the log RPCs add to `wingbeat.logs`: batches, and lines for actions without a log."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from typing import TypeVar

from wingbeat.logs import LogLine
from wingbeat.resources import ActionRecord, CacheStatus

T = TypeVar("T")

BATCH = 100
"""Lines in one message."""
BUFFER = 2000
"""Lines read ahead of a slow client."""


def instead_of_log(record: ActionRecord) -> list[LogLine]:
    """What is said for an action that ended and has no log, as no process of it was started here: why. Who follows a
    run would otherwise wait for a log and then learn only that there is none."""
    if record.tracked:
        return [
            LogLine(
                record.created_at,
                "system",
                "the logs of a tracked run stay where it runs; they are not sent to this server",
            )
        ]
    if not record.phase.terminal:
        return []
    if record.error is not None:
        text = f"{record.error.code}: {record.error.message}" if record.error.code else record.error.message
    elif record.abort_reason:
        text = f"aborted: {record.abort_reason}"
    elif record.cache_status == CacheStatus.HIT:
        text = "no process was started: the outputs were in the cache"
    else:
        return []
    at = record.ended_at or record.created_at
    return [LogLine(at, "system", line) for line in text.splitlines()]


async def in_batches(lines: AsyncIterator[T], silence: float) -> AsyncGenerator[list[T], None]:
    """The lines in lists of at most BATCH, as soon as they are there; an empty list after `silence` seconds without
    any. Reads at most BUFFER lines ahead."""
    buffer: list[T] = []
    changed = asyncio.Event()
    space = asyncio.Event()
    space.set()

    async def pump() -> None:
        try:
            async for line in lines:
                buffer.append(line)
                changed.set()
                if len(buffer) >= BUFFER:
                    space.clear()
                    await space.wait()
                elif len(buffer) % BATCH == 0:
                    await asyncio.sleep(0)
        finally:
            changed.set()

    pumping = asyncio.ensure_future(pump())
    try:
        while True:
            if not buffer and not pumping.done():
                changed.clear()
                try:
                    async with asyncio.timeout(silence):
                        await changed.wait()
                except TimeoutError:
                    yield []
                    continue
            taken = buffer[:BATCH]
            del buffer[:BATCH]
            space.set()
            if taken:
                yield taken
            elif pumping.done():
                await pumping
                return
    finally:
        pumping.cancel()
        await asyncio.gather(pumping, return_exceptions=True)
