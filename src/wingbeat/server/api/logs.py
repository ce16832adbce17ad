"""The log of an attempt: in pages, as a download, and as server-sent events."""

from __future__ import annotations

import asyncio
import datetime as dt
import re
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from typing import NotRequired, TypedDict

from wingbeat.common.text import TERMINAL_CODES, as_displayed
from wingbeat.control.data.logs import instead_of_log
from wingbeat.database import Records
from wingbeat.logs import LogLine, LogSource, PageRequest, open_log
from wingbeat.logs.base import Entry, Log, Page, searchable
from wingbeat.plugins.common.mask import Mask
from wingbeat.resources import ActionId
from wingbeat.server.api.query import LogQuery
from wingbeat.server.api.runs import chosen_record
from wingbeat.server.api.site import Pages
from wingbeat.server.web import streams
from wingbeat.server.web.asgi import TEXT, ASGIApp, Receive, Scope, Send
from wingbeat.server.web.markup import Html, join, tag
from wingbeat.server.web.responses import Request, Response, text_response
from wingbeat.server.web.streams import Event

SHOWN_LINES = 500
"""Lines from the end of the log that an event stream starts with."""
MAX_LINE = 4_000
"""Characters shown of one line."""
AROUND_HIT = 200
BATCH = 500
"""Lines read between two yields to the event loop."""
LEAST_SECONDS = 0.25
"""The shortest interval between two events of a stream."""
MAX_STREAMS = 200
_STYLE = re.compile(r"\x1b\[[0-9;]*m")


class LineText(TypedDict):
    """`styled` is `text` with its ANSI colour codes, if it had any."""

    text: str
    styled: NotRequired[str]


class PagedLine(LineText):
    position: int
    next: int
    at: dt.datetime
    system: bool


class LogPage(TypedDict):
    """`more` says whether the log continues in the direction of reading."""

    lines: list[PagedLine]
    more: bool


async def log_page(records: Records, source: LogSource, query: LogQuery, mask: Mask) -> LogPage:
    record = await records.get(query.action_id)
    request = PageRequest(query.limit, query.search, query.start, query.before)
    entries, more = await _masked_page(open_log(source, record.id, query.attempt), request, mask)
    if not entries and not await source.available(record.id, query.attempt):
        return {"lines": _lines(enumerate(instead_of_log(record)), join=False), "more": False}
    return {"lines": await asyncio.to_thread(_lines, entries, join=not query.search, search=query.search), "more": more}


async def _masked_page(log: Log, request: PageRequest, mask: Mask) -> Page:
    """Lines are masked before they are searched or cut. Otherwise a search would spell out a secret."""
    if not mask:
        return await log.page(request)

    def visible(entries: list[Entry]) -> list[Entry]:
        masked = [(position, line._replace(text=mask.text(line.text))) for position, line in entries]
        return [entry for entry in masked if request.search.lower() in searchable(entry[1].text)]

    is_forward, found, more = request.start is not None, list[Entry](), True
    rest = request._replace(limit=request.limit + 1)
    while more and len(found) <= request.limit:
        entries, more = await log.page(rest)
        if not entries:
            break
        kept = await asyncio.to_thread(visible, entries)
        found = found + kept if is_forward else kept + found
        rest = rest._replace(start=entries[-1][0] + 1) if is_forward else rest._replace(before=entries[0][0])
        rest = rest._replace(limit=2 * rest.limit)  # A log that cannot seek is read whole for each page.
    return Page(found[: request.limit] if is_forward else found[-request.limit :], len(found) > request.limit)


def _lines(entries: Iterable[Entry], *, join: bool, search: str = "") -> list[PagedLine]:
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
            **line_text("".join(line.text for _, line in group), search),
        }
        for group in groups
    ]


def line_text(raw: str, search: str = "") -> LineText:
    text = clean(raw, search)
    last = raw.rstrip("\r\n").rpartition("\r")[2]
    if len(last) <= 4 * MAX_LINE and _STYLE.search(last):
        styled = TERMINAL_CODES.sub(lambda code: code[0] if _STYLE.fullmatch(code[0]) else "", last)
        if _STYLE.sub("", styled) == text:  # Not for a line that was cut short.
            return {"text": text, "styled": styled}
    return {"text": text}


def clean(text: str, search: str = "") -> str:
    """`as_displayed`. Of a line longer than MAX_LINE, its beginning or the part in which `search` first occurs."""
    text = as_displayed(text)
    if len(text) <= MAX_LINE:
        return text
    if hit := search and re.search(re.escape(search), text, re.IGNORECASE):
        start = max(0, hit.start() - AROUND_HIT)
        end = hit.end() + AROUND_HIT
        return f"{'…' if start else ''}{text[start:end]}{'…' if end < len(text) else ''}"
    return f"{text[:MAX_LINE]}… ({len(text) - MAX_LINE:,} more characters)"


def render(lines: Iterable[LogLine]) -> Html:
    """One element a line, each ending in a line feed."""
    return join(
        tag(
            "span",
            clean(line.text),
            "\n" if line.complete else None,
            class_="line system" if line.originator == "system" else "line",
            title=line.timestamp.astimezone(dt.UTC).isoformat(timespec="milliseconds"),
        )
        for line in lines
    )


async def download(pages: Pages, request: Request) -> ASGIApp:
    record = await chosen_record(pages, request)
    if request.method == "HEAD":
        return text_response("")
    pieces = raw(pages.logs, record.id, request.number("attempt", record.attempts, least=1))
    return lambda scope, receive, send: streams.serve_pieces(pieces, TEXT, receive, send)


async def event_stream(pages: Pages, request: Request) -> ASGIApp:
    record = await chosen_record(pages, request)
    if request.method == "HEAD":
        return Response(b"", "text/event-stream")
    if pages.streams >= MAX_STREAMS:
        return text_response("too many pages are open; close some\n", 503)

    async def stream(scope: Scope, receive: Receive, send: Send) -> None:
        pages.streams += 1
        try:
            await streams.serve(log_events(pages, record.id, request.number("attempt", 1, least=1)), receive, send)
        finally:
            pages.streams -= 1

    return stream


async def log_events(site: Pages, id: ActionId, attempt: int) -> AsyncGenerator[Event, None]:
    """The last lines of a log, then those that come. Ends with the attempt."""
    tail = Tail(site.logs, id, attempt)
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
                yield Event("lines", {"html": str(render(lines)), "note": "" if first else note, "first": first})
                first = False
            elif tail.over:
                yield Event("over", {})
                return
            else:
                yield Event()
            await asyncio.sleep(LEAST_SECONDS if lines else 0)
    finally:
        await tail.close()


async def _yielding(lines: AsyncIterator[LogLine]) -> AsyncIterator[LogLine]:
    """The same lines; others get their turn on the event loop even if they are all there already."""
    count = 0
    async for line in lines:
        yield line
        count += 1
        if count % BATCH == 0:
            await asyncio.sleep(0)


async def raw(source: LogSource, id: ActionId, attempt: int) -> AsyncGenerator[bytes, None]:
    """The whole log as text, in pieces."""
    batch: list[str] = []
    async for line in _yielding(source.read(id, attempt, follow=False)):
        batch.append(line.text + ("\n" if line.complete else ""))
        if len(batch) >= BATCH:
            yield "".join(batch).encode("utf-8", "replace")
            batch.clear()
    yield "".join(batch).encode("utf-8", "replace")


class Tail:
    """Follows a log into a bounded buffer, so that a fast log and a slow reader cost no memory."""

    def __init__(self, source: LogSource, id: ActionId, attempt: int, limit: int = SHOWN_LINES) -> None:
        self._lines = _yielding(open_log(source, id, attempt).follow(tail=limit))
        self._buffer: deque[LogLine] = deque(maxlen=limit)
        self._arrived = asyncio.Event()
        self._left_out = 0
        self.over = False
        self._task = asyncio.get_running_loop().create_task(self._pump())

    async def _pump(self) -> None:
        try:
            async for line in self._lines:
                self._left_out += len(self._buffer) == self._buffer.maxlen
                self._buffer.append(line)
                self._arrived.set()
        finally:
            self.over = True
            self._arrived.set()

    async def take(self, timeout: float) -> tuple[list[LogLine], int]:
        """New lines, and how many before them were left out; waits for at most `timeout` seconds. Raises what the
        source raised."""
        if not self._buffer and not self.over:
            self._arrived.clear()
            try:
                async with asyncio.timeout(timeout):
                    await self._arrived.wait()
            except TimeoutError:
                return [], 0
        if self._task.done() and not self._buffer:
            self._task.result()
        lines, left_out = list(self._buffer), self._left_out
        self._buffer.clear()
        self._left_out = 0
        return lines, left_out

    async def close(self) -> None:
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)
