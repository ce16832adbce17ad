"""A log as server-sent events."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Iterator

from wingbeat.resources import ActionId
from wingbeat.server.pages import logs
from wingbeat.server.pages.site import Site
from wingbeat.server.pages.streams import Event

LEAST_SECONDS = 0.25
"""Between two updates: people see no more than four a second."""
MAX_STREAMS = 200
"""Open streams of all pages together."""


class Busy(Exception):
    """Too many pages are open."""


@contextlib.contextmanager
def counted(site: Site) -> Iterator[None]:
    """Raises Busy."""
    if site.streams >= MAX_STREAMS:
        raise Busy
    site.streams += 1
    try:
        yield
    finally:
        site.streams -= 1


async def log_events(site: Site, id: ActionId, attempt: int) -> AsyncGenerator[Event, None]:
    """The last lines of a log, then those that come. Ends with the attempt."""
    tail = logs.Tail(site.logs, id, attempt)
    first = True
    try:
        while True:
            try:
                lines, left_out = await tail.take(site.heartbeat_seconds)
            except Exception as error:
                yield Event("problem", {"text": f"The log cannot be read: {error}"})
                return
            if lines:
                note = f"({left_out:,} lines arrived too fast to be shown; the raw log has them)\n" if left_out else ""
                yield Event("lines", {"html": str(logs.render(lines)), "note": "" if first else note, "first": first})
                first = False
            elif tail.over:
                yield Event("over", {})
                return
            else:
                yield Event()
            await asyncio.sleep(LEAST_SECONDS if lines else 0)
    finally:
        await tail.close()
