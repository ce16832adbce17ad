"""Where the control plane and the console find the log of an attempt."""

from __future__ import annotations

import abc
import asyncio
import datetime as dt
from collections.abc import AsyncIterator, Sequence
from typing import Protocol

from wingbeat.logs.base import Lines, Log, LogLine, Page, PageRequest, last, page_through
from wingbeat.resources import ActionId

BATCH = 200
CONCURRENT_PAGES = 8

Place = tuple[ActionId, int, int]
"""An action, one of its attempts, and a position in that attempt's log."""


class LogSource(Protocol):
    async def available(self, id: ActionId, attempt: int) -> bool:
        """Whether there is a log of this attempt (it may be empty yet)."""

    def read(self, id: ActionId, attempt: int, *, follow: bool) -> AsyncIterator[LogLine]:
        """The lines, oldest first. With `follow` also those that come, until the attempt's process has ended."""


class AttemptLogs(abc.ABC):
    """A `LogSource` whose logs can be paged and tailed."""

    @abc.abstractmethod
    async def available(self, id: ActionId, attempt: int) -> bool: ...

    @abc.abstractmethod
    def open(self, id: ActionId, attempt: int) -> Log:
        """It reports what cannot be read in system lines, and raises no LogUnavailable."""

    def read(self, id: ActionId, attempt: int, *, follow: bool) -> Lines:
        log = self.open(id, attempt)
        return log.follow() if follow else log.read()

    async def pages(self, places: Sequence[Place], limit: int) -> list[Page]:
        """Up to `limit` lines from each place."""
        return await _pages(self, places, limit)

    async def lines(
        self, id: ActionId, attempt: int, *, follow: bool, last: int = 0
    ) -> AsyncIterator[Sequence[LogLine]]:
        """`read` in batches, from `last` lines before the end."""
        log, batch = self.open(id, attempt), []
        async for line in (log.follow if follow else log.read)(tail=last or None):
            batch.append(line)
            if follow or len(batch) >= BATCH:
                yield batch
                batch = []
        if batch:
            yield batch


class NoLogs:
    """For a server that keeps none."""

    async def available(self, id: ActionId, attempt: int) -> bool:
        return False

    async def read(self, id: ActionId, attempt: int, *, follow: bool) -> AsyncIterator[LogLine]:
        return
        yield


def open_log(source: LogSource, id: ActionId, attempt: int) -> Log:
    return source.open(id, attempt) if isinstance(source, AttemptLogs) else _FromStart(source, id, attempt)


async def read_pages(source: LogSource, places: Sequence[Place], limit: int) -> list[Page]:
    return await (source.pages(places, limit) if isinstance(source, AttemptLogs) else _pages(source, places, limit))


async def _pages(source: LogSource, places: Sequence[Place], limit: int) -> list[Page]:
    slots = asyncio.Semaphore(CONCURRENT_PAGES)

    async def page(id: ActionId, attempt: int, start: int) -> Page:
        async with slots:
            return await open_log(source, id, attempt).page(PageRequest(limit, start=start))

    return await asyncio.gather(*(page(*place) for place in places))


class _FromStart(Log):
    """The log of a source that only has `read`. Its `follow` ignores `tail`."""

    def __init__(self, source: LogSource, id: ActionId, attempt: int) -> None:
        self._source, self._id, self._attempt = source, id, attempt

    async def _lines(self, *, follow: bool) -> Lines:
        async for line in self._source.read(self._id, self._attempt, follow=follow):
            yield line

    def read(self, *, tail: int | None = None, since: dt.datetime | None = None) -> Lines:
        return last(self._lines(follow=False), tail)

    def follow(self, *, tail: int | None = None, since: dt.datetime | None = None) -> Lines:
        return self._lines(follow=True)

    async def page(self, request: PageRequest) -> Page:
        return await page_through(self.read(), request, by_time=False)
