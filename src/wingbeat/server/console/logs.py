"""One page of a log, or of the lines that match a search: the last ones, those `before` a position, or from `start`."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Iterable
from itertools import islice
from typing import Any

from wingbeat.control import LogLine, LogSource
from wingbeat.control.data.logs import instead_of_log
from wingbeat.database import Records
from wingbeat.server.console.log_files import scan
from wingbeat.server.console.query import Query
from wingbeat.server.pages.logs import BATCH, clean
from wingbeat.server.wiring import LogFolder

Entry = tuple[int, LogLine]


async def log_page(records: Records, source: LogSource, query: Query) -> dict[str, Any]:
    """`more` says whether the log goes on in the direction of reading."""
    record = await records.get(query.action_id)
    forward = query.start is not None
    if not await source.available(record.id, query.attempt):
        return {"lines": _lines(enumerate(instead_of_log(record)), join=False), "more": False}
    if isinstance(source, LogFolder):
        entries = scan(source.path(record.id, query.attempt), query.search, query.start, query.before)
        found = await asyncio.to_thread(lambda: list(islice(entries, query.limit + 1)))
    else:
        found = await _read_through(source.read(record.id, query.attempt, follow=False), query)
    page = found[: query.limit]
    lines = _lines(page if forward else reversed(page), join=not query.search)
    return {"lines": lines, "more": len(found) > query.limit}


async def _read_through(lines: AsyncIterator[LogLine], query: Query) -> list[Entry]:
    """For sources that cannot seek. Positions are line numbers."""
    found: deque[Entry] = deque(maxlen=query.limit + 1)
    number, search = 0, query.search.lower()
    async for line in lines:
        if number == query.before or (query.start is not None and len(found) > query.limit):
            break
        if number >= (query.start or 0) and search in line.text.lower():
            found.append((number, line))
        number += 1
        if number % BATCH == 0:
            await asyncio.sleep(0)
    return list(reversed(found) if query.start is None else found)


def _lines(entries: Iterable[Entry], *, join: bool) -> list[dict[str, Any]]:
    groups: list[list[Entry]] = []
    for entry in entries:
        if join and groups and not groups[-1][-1][1].complete and entry[1].originator == "user":
            groups[-1].append(entry)
        else:
            groups.append([entry])
    return [
        {
            "position": group[0][0],
            "next": group[-1][0] + 1,
            "at": group[0][1].timestamp,
            "system": group[0][1].originator == "system",
            "text": clean("".join(line.text for _, line in group)),
        }
        for group in groups
    ]
