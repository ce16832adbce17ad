"""One page of a log, or of the lines that match a search: the last ones, those `before` a position, or from `start`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from wingbeat.control.data.logs import instead_of_log
from wingbeat.database import Records
from wingbeat.logs import LogSource, PageRequest, open_log
from wingbeat.logs.base import Entry
from wingbeat.server.console.query import Query
from wingbeat.server.pages.logs import clean


async def log_page(records: Records, source: LogSource, query: Query) -> dict[str, Any]:
    """`more` says whether the log goes on in the direction of reading."""
    record = await records.get(query.action_id)
    request = PageRequest(query.limit, query.search, query.start, query.before)
    entries, more = await open_log(source, record.id, query.attempt).page(request)
    if not entries and not await source.available(record.id, query.attempt):
        return {"lines": _lines(enumerate(instead_of_log(record)), join=False), "more": False}
    return {"lines": _lines(entries, join=not query.search), "more": more}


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
