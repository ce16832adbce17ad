"""The log of an attempt on a cluster: those of its launches in order, with a system line between them."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from wingbeat.logs.base import EPOCH, Cursor, Lines, Log, LogLine, LogUnavailable, last

POLL_SECONDS = 0.5
"""Between two searches for the next launch."""
END_MISSING = "[the end of this log may be missing: it was not archived before the pod went]"


class Launch(NamedTuple):
    started: dt.datetime
    pod: str
    """Empty if it is not known."""
    copies: Sequence[Log]
    """Tried in this order."""
    problem: str = ""
    """Why there are no copies."""
    ended: bool = True
    container: str = ""
    """Of a live log. It changes when the task starts after a slow init container."""
    complete: bool = True
    """False for an archived log whose end has not been stored."""


class LaunchesLog(Log):
    """`launches` gives those that have started, in order. `ended` tells whether more can come; without it, following
    stops when the last one has ended."""

    def __init__(
        self, launches: Callable[[], Awaitable[list[Launch]]], ended: Callable[[], Awaitable[bool]] | None = None
    ) -> None:
        self._launches, self._ended = launches, ended

    async def read(self, *, tail: int | None = None, since: dt.datetime | None = None) -> Lines:
        launches = await self._launches()
        if tail is None:
            for index, launch in enumerate(launches):
                async for line in _Reader().read(launch, relaunch=index > 0, since=since):
                    yield line
            return
        lines: list[LogLine] = []
        while launches and len(lines) < tail:
            launch = launches.pop()
            part = _Reader().read(launch, relaunch=bool(launches), tail=tail - len(lines))
            lines[:0] = [line async for line in last(part, tail - len(lines))]
        for line in lines:
            yield line

    async def follow(self, *, tail: int | None = None, since: dt.datetime | None = None) -> Lines:
        readers: defaultdict[tuple[str, dt.datetime], _Reader] = defaultdict(_Reader)

        async def catch_up(launches: list[Launch]) -> Lines:
            for index, launch in enumerate(launches):
                async for line in readers[launch.pod, launch.started].read(launch, relaunch=index > 0):
                    yield line

        while True:
            ended = self._ended is not None and await self._ended()
            launches = await self._launches()
            async for line in last(catch_up(launches), tail):
                yield line
            tail = None
            live = [launch for launch in launches if launch.copies and not launch.ended]
            if ended or (self._ended is None and not live):
                return
            if live:
                async for line in readers[live[-1].pod, live[-1].started].follow(live[-1]):
                    yield line
            await asyncio.sleep(POLL_SECONDS)


class ContinuedLog(Log):
    """An archived log that lacks its end, and then the later lines of the ended pod if that is still there."""

    def __init__(self, archived: Log, pod: Log | None = None) -> None:
        self._archived, self._pod = archived, pod

    async def read(self, *, tail: int | None = None, since: dt.datetime | None = None) -> Lines:
        latest = since or EPOCH
        async for line in self._archived.read(tail=tail, since=since):
            latest = max(latest, line.timestamp)
            yield line
        if self._pod is not None:
            with contextlib.suppress(LogUnavailable):
                async for line in self._pod.read(since=latest):
                    if line.timestamp > latest:
                        yield line
                return
        yield LogLine(latest, "system", END_MISSING)


class _Reader:
    """Reads one launch any number of times, and never repeats a line."""

    def __init__(self) -> None:
        self._cursor, self._container = Cursor(), ""
        self._announced = self._failing = self._done = False

    async def read(
        self, launch: Launch, *, relaunch: bool, tail: int | None = None, since: dt.datetime | None = None
    ) -> Lines:
        if self._done:
            return
        if relaunch and launch.pod and not self._announced:
            yield LogLine(launch.started, "system", f"relaunched in pod {launch.pod}")
        self._announced = True
        if launch.container and launch.container != self._container:
            self._cursor, self._container = Cursor() if self._container else self._cursor, launch.container
        problem = launch.problem
        for copy in launch.copies:
            try:
                async for line in self._cursor.unread(copy.read(tail=tail, since=self._cursor.since or since)):
                    yield line
            except LogUnavailable as error:
                problem = problem or str(error)
            else:
                self._failing, self._done = False, launch.ended
                return
        if not self._failing:
            self._failing = True
            yield unavailable(launch.pod, problem, self._cursor.since or launch.started)

    async def follow(self, launch: Launch) -> Lines:
        """A failure is left for the next `read` to report."""
        with contextlib.suppress(LogUnavailable):
            async for line in self._cursor.unread(launch.copies[0].follow(since=self._cursor.since)):
                yield line


def unavailable(pod: str, problem: str, at: dt.datetime) -> LogLine:
    return LogLine(at, "system", f"the log{f' of pod {pod}' if pod else ''} is unavailable: {problem}")
