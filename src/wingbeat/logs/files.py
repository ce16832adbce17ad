"""Reading the log files of launches.

A log is a file of lines `<microseconds since 1970> <kind> <text>`. Kinds: `U` a line of the process's output, `u` a
piece of one that goes on with the next, `S` a line of the machine's own. Past half of the launch's limit it goes on in
numbered pieces beside the file (`<path>.1`, `<path>.2`, ...), of which only the newest two are kept.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from pathlib import Path
from typing import BinaryIO

from wingbeat.logs.base import LIMIT_REACHED, Lines, LogLine

MAX_LINE = 16 * 1024
"""The size at which `machine/forkserver/output.py` cuts a line into pieces."""
BLOCK = 1 << 18
MAX_JOINED = 4 << 20
"""Bytes. Pieces are joined into one line up to this length."""
OMITTED = "... the log exceeded its size limit; lines are omitted here ..."
POLL_SECONDS = 0.1
FIRST_POLL_SECONDS = 0.02


def log_files(path: str | Path) -> list[Path]:
    """The files that make up a log, oldest first; those that are there."""
    path = Path(path)
    pieces = []
    with contextlib.suppress(OSError):
        for candidate in path.parent.iterdir():
            suffix = candidate.name[len(path.name) + 1 :]
            if candidate.name.startswith(path.name + ".") and suffix.isdigit():
                pieces.append((int(suffix), candidate))
    return ([path] if path.exists() else []) + [piece for _, piece in sorted(pieces)]


def remove_log(path: str | Path) -> None:
    """Delete a log with all its pieces."""
    for file in log_files(path):
        file.unlink(missing_ok=True)


def append_note(path: str | Path, text: str) -> None:
    """Add a line of the machine's own; for when no zygote does it. One write, so it never tears another line."""
    files = log_files(path)
    target = files[-1] if files else Path(path)
    target.parent.mkdir(parents=True, exist_ok=True)
    line = f"{time.time_ns() // 1000} S {text}\n".encode(errors="replace")
    with open(target, "ab", buffering=0) as file:
        file.write(line)


def write_output(path: str | Path, lines: Iterable[tuple[dt.datetime, str]]) -> None:
    """Make a log of output that came by another way, line by line, in the place of one that is there."""
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_bytes(_encoded(lines))


def append_output(path: str | Path, lines: Iterable[tuple[dt.datetime, str]], limit: int) -> None:
    """Add such output to a log, unless that has reached `limit` bytes."""
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    with open(path, "ab", buffering=0) as file:
        if file.tell() >= limit:
            return
        file.write(_encoded(lines))
        if file.tell() >= limit:
            append_note(path, LIMIT_REACHED)


def _encoded(lines: Iterable[tuple[dt.datetime, str]]) -> bytes:
    return "".join(f"{int(at.timestamp() * 1e6)} U {text}\n" for at, text in lines).encode(errors="replace")


def tail_log(path: str | Path, count: int, *, most_bytes: int = BLOCK) -> list[LogLine]:
    """About the last `count` lines that are there now, oldest first, from the last `most_bytes` of the log."""
    chunks: list[bytes] = []
    left = most_bytes
    for file in reversed(log_files(path)):
        with contextlib.suppress(OSError), open(file, "rb") as handle:
            size = handle.seek(0, 2)
            handle.seek(max(0, size - left))
            data = handle.read(left)
            if size > left:
                data = data.partition(b"\n")[2]
            chunks.append(data)
            left -= len(data)
        if left <= 0:
            break
    reader = _Reader(Path(path))
    lines = [line for line in b"".join(reversed(chunks)).split(b"\n") if line]
    return [reader.parse(line) for line in lines[-count:]]


async def follow_log(
    path: str | Path, done: Callable[[], Awaitable[object]], *, tail: int | None = None, poll: float = POLL_SECONDS
) -> Lines:
    """Every line, or about the last `tail` ones, and new ones as they come. `done()` is awaited once; when it returns,
    the process has ended, what is in the log is yielded to its end, and the iterator ends. The file need not be there
    yet."""
    reader = _Reader(Path(path))
    if tail is not None:
        await asyncio.to_thread(reader.skip_to_last, tail)
    ended = asyncio.ensure_future(done())
    pause = FIRST_POLL_SECONDS
    try:
        while True:
            last = ended.done()
            while lines := await asyncio.to_thread(reader.read, growing=not last):
                pause = FIRST_POLL_SECONDS
                for line in lines:
                    yield line
            if last:
                await ended
                return
            await asyncio.wait([ended], timeout=pause)
            pause = min(pause * 1.5, poll)
    finally:
        ended.cancel()
        reader.close()


class _Reader:
    """Reads forward through the pieces of a log, from wherever it stands."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._number = 0
        self._file: BinaryIO | None = None
        self._rest = b""
        self._time = dt.datetime.now(dt.UTC)
        self._pieces = bytearray()
        self._stamp = b""
        self._cut = False
        """The last piece ended because it was full, not because the process paused."""

    def skip_to_last(self, count: int) -> None:
        """Stand before the last `count` lines that are there now, or later where these are more than BLOCK bytes."""
        files = log_files(self._path)
        for file in reversed(files):
            with contextlib.suppress(OSError), open(file, "rb") as handle:
                start = max(0, handle.seek(0, 2) - BLOCK)
                handle.seek(start)
                *lines, _ = handle.read(BLOCK).split(b"\n")
                if len(lines) <= count and not start and file != files[0]:
                    count -= len(lines)
                    continue
                skipped = max(len(lines) - count, 1 if start else 0)
                self._number = 0 if file == self._path else int(file.name.rpartition(".")[2])
                self.close()
                if self._open() and self._file is not None:
                    self._file.seek(start + sum(len(line) + 1 for line in lines[:skipped]))
                return

    def read(self, *, growing: bool = False) -> list[LogLine]:
        """The next lines, about BLOCK bytes; empty when there are no more for now. In a `growing` log, a long line is
        held back while the rest of it is being written."""
        while True:
            if self._file is None and not self._open():
                return []
            assert self._file is not None
            # Whether there is a next piece is asked before the read: what is written between would be lost else.
            following = self._following()
            data = self._file.read(BLOCK)
            if data:
                *lines, self._rest = (self._rest + data).split(b"\n")
                if joined := list(self._join(lines)):
                    return joined
                continue
            if following is None:
                return [] if growing and self._cut else self._take(b"u")
            skipped = following - self._number - 1
            self.close()
            self._number = following
            if skipped:
                return [
                    *self._take(b"u"),
                    LogLine(self._time, "system", OMITTED),
                ]

    def _join(self, records: list[bytes]) -> Iterator[LogLine]:
        for record in records:
            stamp, _, rest = record.partition(b" ")
            kind, _, text = rest.partition(b" ")
            if kind == b"u" or (kind == b"U" and self._pieces):
                if len(self._pieces) + len(text) > MAX_JOINED:
                    yield from self._take(b"u")
                self._pieces += text
                self._stamp, self._cut = stamp, len(text) >= MAX_LINE
                if kind == b"U":
                    yield from self._take(kind)
            else:
                yield from self._take(b"u")
                yield self.parse(record)

    def _take(self, kind: bytes) -> list[LogLine]:
        """The pieces collected so far, as one line."""
        pieces, self._pieces = self._pieces, bytearray()
        return [self.parse(b" ".join((self._stamp, kind, pieces)))] if pieces else []

    def _open(self) -> bool:
        path = self._path if self._number == 0 else self._path.with_name(f"{self._path.name}.{self._number}")
        try:
            self._file = open(path, "rb", buffering=0)  # noqa: SIM115 - closed by close()
        except FileNotFoundError:
            following = self._following()
            if following is None:
                return False
            self._number = following
            return self._open()
        self._rest = b""
        return True

    def _following(self) -> int | None:
        """The number of the next piece that is there."""
        numbers = [int(file.name[len(self._path.name) + 1 :]) for file in log_files(self._path) if file != self._path]
        return min((number for number in numbers if number > self._number), default=None)

    def parse(self, line: bytes) -> LogLine:
        stamp, _, rest = line.partition(b" ")
        kind, _, text = rest.partition(b" ")
        try:
            self._time = dt.datetime.fromtimestamp(int(stamp) / 1e6, dt.UTC)
        except (ValueError, OverflowError, OSError):
            return LogLine(self._time, "user", line.decode(errors="replace"))
        originator = "system" if kind == b"S" else "user"
        return LogLine(self._time, originator, text.decode(errors="replace"), kind != b"u")

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None
