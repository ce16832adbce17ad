"""Follows the log of one pod into the storage. A kubelet serves only the file since its last rotation."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing
from functools import partial
from typing import Protocol

from wingbeat.concurrency.supervisor import cancel
from wingbeat.logs import LogUnavailable, saving
from wingbeat.logs.archive import format_line
from wingbeat.logs.launches import unavailable
from wingbeat.logs.pods import FOLLOW_SECONDS, ContainerLog
from wingbeat.logs.saving import Memory, Position, SavedLog

SECONDS, SECONDS_WHILE_FAILING = 20.0, 1.0
"""To read a log to its end, and to store it. The short timeout keeps a hanging store from delaying a large abort."""
STORE_SECONDS = 2.0
"""How far the storage is behind, for logs that are stored while they grow."""
POLL_SECONDS = 5.0
"""Between the reads of a log that cannot be followed."""
IDLE_SECONDS = 0.5
"""A stream that is silent for so long has reached the end of the log."""
RESUME_SECONDS = 2.0
"""A read that begins this soon after the end of the log was reached misses nothing."""
BACKOFF = (2.0, 8.0, 30.0, *[60.0] * 15)
"""Seconds before each further try to store a log that has ended."""
AT_ONCE = 8
MAX_STREAMS, MAX_STREAMS_PER_NODE = 2000, 48
"""Each takes one of the kubelet's inotify instances, of which Linux allows 128 by default."""


class Sink(Protocol):
    """Puts the lines of a pod into the logs of its launches."""

    async def add(self, data: bytes) -> None: ...

    @property
    def running(self) -> Sequence[SavedLog]: ...

    @property
    def ended(self) -> Sequence[SavedLog]: ...


class OwnLog:
    """The `Sink` of a pod with one launch."""

    def __init__(self, log: SavedLog) -> None:
        self.running, self.ended = (log,), ()

    async def add(self, data: bytes) -> None:
        self.running[0].add(data)


class Limits:
    """What the savers of a server share: streams, memory, and the knowledge that the storage is failing."""

    def __init__(self) -> None:
        self.memory = Memory()
        # By whether a deletion waits, so that aborts do not queue behind a large fan-out.
        self.reads, self._writes = ({urgent: asyncio.Semaphore(AT_ONCE) for urgent in (False, True)} for _ in range(2))
        self._streams: Counter[str] = Counter()
        self.failing_until = 0.0

    @contextlib.contextmanager
    def stream(self, node: str) -> Iterator[bool]:
        """Whether a log of the node may be followed."""
        granted = self._streams[node] < MAX_STREAMS_PER_NODE and self._streams.total() < MAX_STREAMS
        self._streams[node] += granted
        try:
            yield granted
        finally:
            self._streams -= Counter({node: granted})

    @property
    def is_failing(self) -> bool:
        return time.monotonic() < self.failing_until

    @property
    def storage_seconds(self) -> float:
        return SECONDS_WHILE_FAILING if self.is_failing else SECONDS

    async def write(self, store: Callable[[], Awaitable[None]], *, urgent: bool) -> Exception | None:
        """Returns the error."""
        async with self._writes[urgent]:
            try:
                async with asyncio.timeout(self.storage_seconds):
                    await store()
            except Exception as error:
                if not self.is_failing:
                    self.failing_until = time.monotonic() + 3 * SECONDS
                return error
        self.failing_until = 0.0
        return None


class LogSaver:
    """Reads each line once and in order, and marks the place where a rotation may have taken some away.

    A short log is stored when it ends or its pod begins to terminate. One that could be rotated is stored as it grows,
    because readers then need the storage. `source` gives the log as the pod is now."""

    def __init__(self, pod: str, node: str, source: Callable[[], ContainerLog], sink: Sink, limits: Limits) -> None:
        self._pod, self._node, self._source, self._sink, self._limits = pod, node, source, sink, limits
        self._position = Position()
        self._bytes = 0
        self._line_at = self._at_end_at = -math.inf
        self._gap_marked = self._noted = self._storing = False
        self._stream_ended = False
        """The kubelet has closed the last stream, as it does when the container has exited."""
        self._ended = self._going = False
        self._woken, self._news = asyncio.Event(), asyncio.Event()
        self._tried = asyncio.Event()

    def save(self, *, ended: bool, going: bool) -> asyncio.Event:
        """The pod has `ended`, or is `going` to be deleted: read and store what there is.
        The event is set after the first try, whatever its outcome."""
        if (ended and not self._ended) or (going and not self._going):
            self._woken.set()
        self._ended, self._going = ended or self._ended, going or self._going
        return self._tried

    async def run(self) -> None:
        """Returns when the storage has the whole log. Raises what has prevented that."""
        storing = asyncio.create_task(self._store_news())
        try:
            while True:
                if not self._woken.is_set():
                    await self._follow()
                if not self._woken.is_set():
                    continue
                self._woken.clear()
                ended, is_current = self._ended, time.monotonic() - self._at_end_at < RESUME_SECONDS
                problem = await self._catch_up()
                if problem is not None and problem.gone and (self._stream_ended or (is_current and self._bytes)):
                    problem = None  # The container has been removed since its last line was read.
                if problem is not None and self._going:
                    self._note(problem)
                if ended:
                    return await self._finish(problem)
                await self._store(running=True)
                self._tried.set()
        finally:
            await cancel(storing)
            for log in (*self._sink.running, *self._sink.ended):
                log.close()
            self._tried.set()

    async def _follow(self) -> None:
        """Until the stream ends or there is something to do. Without a stream, one read and a pause."""
        began, woken = time.monotonic(), asyncio.create_task(self._woken.wait())
        try:
            with self._limits.stream(self._node) as granted:
                reading = asyncio.create_task(self._read(follow=True) if granted else self._catch_up())
                try:
                    await asyncio.wait([reading, woken], return_when=asyncio.FIRST_COMPLETED)
                    await self._drain(reading, began)
                finally:
                    await cancel(reading)
            if not granted or time.monotonic() - began < POLL_SECONDS:
                await asyncio.wait([woken], timeout=POLL_SECONDS)
        finally:
            await cancel(woken)

    async def _drain(self, reading: asyncio.Task[LogUnavailable | None], began: float) -> None:
        """The stream may be behind, in a file that the next read would not get."""
        deadline = time.monotonic() + (SECONDS if self._ended else STORE_SECONDS)
        while not reading.done() and time.monotonic() < deadline:
            silent = 0.0 if self._storing else time.monotonic() - max(self._line_at, began)
            if silent >= IDLE_SECONDS:
                self._at_end_at = time.monotonic()
                return
            await asyncio.wait([reading], timeout=IDLE_SECONDS - silent)
        if reading.done():
            reading.result()

    async def _catch_up(self) -> LogUnavailable | None:
        async with self._limits.reads[self._going and not self._ended]:
            try:
                async with asyncio.timeout(SECONDS):
                    return await self._read(follow=False)
            except TimeoutError:
                return LogUnavailable("timed out")

    async def _read(self, *, follow: bool) -> LogUnavailable | None:
        """Returns the problem."""
        position, began = self._position, time.monotonic()
        interrupted = began - self._at_end_at > RESUME_SECONDS and bool(position.stamp)
        position.resume()
        try:
            async with aclosing(self._source().raw(since=position.time, follow=follow)) as lines:
                async for line in lines:
                    self._line_at = time.monotonic()
                    if position.repeats(line):
                        continue
                    if interrupted and not position.overlaps:
                        self._mark_gap()
                    await self._sink.add(line)
                    position.advance(line)
                    interrupted = self._gap_marked = self._stream_ended = False
                    self._bytes += len(line)
                    self._news.set()
                    if any(log.has_full_part for log in self._sink.running) and not self._limits.is_failing:
                        await self._store_full_parts()
        except LogUnavailable as error:
            was_silent = time.monotonic() - max(began, self._line_at) >= FOLLOW_SECONDS - 1
            if was_silent and (position.overlaps or not interrupted):
                self._at_end_at = time.monotonic()
            return error
        self._stream_ended = follow or self._stream_ended
        if interrupted and not position.overlaps:
            self._mark_gap()
        self._at_end_at = time.monotonic()
        return None

    async def _store_full_parts(self) -> None:
        """The stream waits meanwhile, which bounds the memory."""
        self._storing = True
        try:
            await self._store(running=False)
        finally:
            self._storing, self._line_at = False, time.monotonic()

    def _mark_gap(self) -> None:
        for log in () if self._gap_marked else self._sink.running:
            log.add(self._position.gap())
        self._gap_marked = True
        self._news.set()

    async def _store_news(self) -> None:
        while True:
            await self._news.wait()
            await asyncio.sleep(STORE_SECONDS)
            self._news.clear()
            if await self._store(running=self._going or self._bytes >= saving.PART_BYTES):
                self._news.set()

    async def _store(self, *, running: bool, final: bool = False) -> Exception | None:
        """Store the logs that have ended and all full parts, and the rest if `running`. Returns an error."""
        ended = [*self._sink.ended, *(self._sink.running if final else ())]
        growing = [log for log in self._sink.running if log.has_full_part or (running and log.has_news)]
        stores = [partial(log.store, final=True) for log in reversed(ended)]  # The newest first, in case time runs out.
        stores += [partial(log.store, open_part=running) for log in growing if not final]
        errors: list[Exception] = []

        async def work() -> None:
            while stores and not errors:
                if error := await self._limits.write(stores.pop(0), urgent=self._going and not self._ended):
                    errors.append(error)

        await asyncio.gather(*(work() for _ in range(min(AT_ONCE, len(stores)))))
        return next(iter(errors), None)

    async def _finish(self, problem: LogUnavailable | None) -> None:
        if problem is not None and not self._going:
            await self._store(running=True)
            raise problem
        error = await self._store(running=True, final=True)
        for delay in BACKOFF:
            if error is None:
                break
            self._tried.set()
            await asyncio.sleep(delay)
            error = await self._store(running=True, final=True)
        if failure := error or problem:
            raise failure

    def _note(self, problem: LogUnavailable) -> None:
        line = unavailable(self._pod, str(problem), dt.datetime.now(dt.UTC))
        for log in () if self._noted else self._sink.running:
            log.add(format_line(line))
        self._noted = True
