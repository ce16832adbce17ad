"""Writes the log of one launch to the storage while it grows. archive.py has the layout."""

from __future__ import annotations

import asyncio
import datetime as dt
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import NamedTuple

from wingbeat.execution.credentials import redact
from wingbeat.logs.archive import format_line, parse_line, part_uri, stored_log
from wingbeat.logs.base import LogLine
from wingbeat.logs.rotation import GAP, with_rotation_note
from wingbeat.storage import Storage

MAX_BYTES = 64 * 2**20
"""Of a longer log, the first part and the latest ones are kept."""
PART_BYTES, SMALL_PART_BYTES = 512 * 2**10, 16 * 2**10
"""The second applies while the logs in memory have more than `MAX_HELD_BYTES`."""
MAX_HELD_BYTES = 64 * 2**20
"""At twice that, parts that the storage has not taken are dropped."""


class Position:
    """The latest line that was read of a kubelet's log, so that a later read can skip what it repeats."""

    def __init__(self) -> None:
        self.stamp = b""
        self._count = self._skip = 0
        """The lines with that stamp, and how many of them the present read may still repeat."""
        self._resuming = False
        self.overlaps = False
        """Whether the present read has repeated a line. If not, the kubelet has rotated the log since."""

    @property
    def time(self) -> dt.datetime | None:
        return parse_line(self.stamp + b" ").timestamp if self.stamp else None

    def resume(self) -> None:
        """A read begins."""
        self._skip, self._resuming, self.overlaps = self._count, bool(self.stamp), False

    def repeats(self, line: bytes) -> bool:
        if self._resuming:
            stamp = line.partition(b" ")[0]
            self._skip -= stamp == self.stamp
            self._resuming = stamp < self.stamp or (stamp == self.stamp and self._skip >= 0)
            self.overlaps |= self._resuming
        return self._resuming

    def advance(self, line: bytes) -> None:
        stamp = line.partition(b" ")[0]
        if stamp > self.stamp:
            self.stamp, self._count = stamp, 0
        self._count += stamp == self.stamp

    def gap(self) -> bytes:
        """A system line for what may be missing after this position."""
        return format_line(LogLine(parse_line(self.stamp + b" ").timestamp, "system", GAP))


class Memory:
    """The bytes that all `SavedLog`s of a server hold."""

    held = 0


@dataclass(eq=False)
class _Part:
    number: int
    data: bytearray
    uri: str = ""
    """Set when it is stored."""
    size: int = 0
    """Of what is stored."""


class Destination(NamedTuple):
    """Where a log is stored, and how to tell that its run has been pruned since."""

    uri: str
    is_pruned: Callable[[], Awaitable[bool]]


class SavedLog:
    """Takes lines in the kubelet's format. They are not parsed, which would triple the cost.

    A line stays in memory until its part is full and stored. A `store` that fails or is cancelled loses nothing, and
    the next one goes on. `locate` gives None if nobody wants the log. Unless it is `new`, an earlier leader may have
    stored its start. `started` is the container's start, for a log that has one to itself.

    An aborted pod prints until its grace period ends, and its run can be pruned by then. Pruning removes the records
    before the logs, so a check after each write finds whatever it has missed."""

    def __init__(
        self,
        storage: Storage,
        locate: Callable[[], Awaitable[Destination | None]],
        memory: Memory,
        *,
        new: bool,
        started: dt.datetime | None = None,
    ) -> None:
        self._storage, self._locate, self._memory, self._started = storage, locate, memory, started
        self._lock = asyncio.Lock()
        self._destination: Destination | None = None
        self._loaded = new
        self._inherited: Position | None = None
        """The end of what an earlier leader has stored, until the first line after it."""
        self._open = _Part(0, bytearray())
        self._full: deque[_Part] = deque()
        self._stored: deque[_Part] = deque()
        self.closed = False
        """It is complete in the storage, or not wanted. It takes no more lines."""

    @property
    def has_full_part(self) -> bool:
        return bool(self._full)

    @property
    def has_news(self) -> bool:
        return bool(self._full) or len(self._open.data) > self._open.size

    def add(self, line: bytes) -> None:
        if self.closed or (self._inherited is not None and self._inherited.repeats(line)):
            return
        self._end_inherited()
        self._open.data += line + b"\n"
        self._memory.held += len(line) + 1
        if len(self._open.data) >= (PART_BYTES if self._memory.held < MAX_HELD_BYTES else SMALL_PART_BYTES):
            self._full.append(self._open)
            self._open = _Part(self._open.number + 1, bytearray())
            if self._memory.held > 2 * MAX_HELD_BYTES and len(self._full) > 1:
                self._memory.held -= len(self._full[1].data)  # The first may be on its way.
                del self._full[1]

    def _end_inherited(self) -> None:
        inherited, self._inherited = self._inherited, None
        if inherited is not None and not inherited.overlaps:
            self.add(inherited.gap())

    async def store(self, *, open_part: bool = True, final: bool = False) -> None:
        """Store the full parts, and the rest too if `open_part`. `final` says that no more lines will come."""
        async with self._lock:
            if self.closed:
                return None
            self._destination = self._destination or await self._locate()
            if self._destination is None:
                return self.close()
            uri, is_pruned = self._destination
            if not self._loaded and not await self._load(uri):
                return self.close()
            if final:
                self._end_inherited()
            while self._full:
                await self._put(uri, self._full[0])
                self._stored.append(part := self._full.popleft())
                self._memory.held -= len(part.data)
                part.data = bytearray()
                await self._keep_to_limit()
            if final and not self._open.uri:
                await self._storage.put(uri, self._encode(self._open))
            elif (final or open_part) and self.has_news:
                await self._put(uri, self._open)
            if final and self._open.uri:
                await self._storage.put(uri, b"")
            if await is_pruned():
                await self._remove(uri)
            elif final:
                self.close()
        return None

    async def _remove(self, uri: str) -> None:
        for each in filter(None, [uri, *(part.uri for part in (*self._stored, self._open))]):
            await self._storage.delete_prefix(each)
        self.close()

    async def _put(self, uri: str, part: _Part) -> None:
        size, first = len(part.data), parse_line(bytes(part.data[: part.data.find(b" ") + 1]))
        part.uri = part_uri(uri, part.number, first.timestamp)
        await self._storage.put(part.uri, self._encode(part))
        part.size = size

    def _encode(self, part: _Part) -> bytes:
        data = redact(part.data.decode(errors="replace")).encode()
        return data if part.number else with_rotation_note(data, self._started)

    async def _keep_to_limit(self) -> None:
        while sum(part.size for part in self._stored) > MAX_BYTES and len(self._stored) > 2:
            await self._storage.delete_prefix(self._stored[1].uri)
            del self._stored[1]

    async def _load(self, uri: str) -> bool:
        """Go on from what an earlier leader has stored. False if that is complete."""
        stored = stored_log(uri, await self._storage.list(uri.rpartition("/")[0]))
        if stored.complete:
            return False
        if stored.parts:
            position = Position()
            for line in (await self._storage.get(stored.parts[-1].uri)).split(b"\n")[:-1]:
                position.advance(line)
            position.resume()
            lines = b"".join(part.data for part in (*self._full, self._open)).split(b"\n")[:-1]
            self._discard()
            self._stored.extend(_Part(part.number, bytearray(), part.uri, PART_BYTES) for part in stored.parts)
            self._inherited, self._open = position, _Part(stored.parts[-1].number + 1, bytearray())
            for line in lines:
                self.add(line)
        self._loaded = True
        return True

    def close(self) -> None:
        """Give up what is not stored."""
        self._discard()
        self.closed = True

    def _discard(self) -> None:
        self._memory.held -= sum(len(part.data) for part in (*self._full, self._open))
        self._full.clear()
        self._open = _Part(self._open.number, bytearray())
