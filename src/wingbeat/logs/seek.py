"""Seeks and searches in the log files of `logs.files`, in either direction."""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import Iterable, Iterator
from itertools import accumulate
from typing import BinaryIO

from wingbeat.logs.base import LogLine, searchable
from wingbeat.logs.files import BLOCK, OMITTED, log_files

_OFFSET_BITS = 36
"""A position is the number of the log's piece, followed by this many bits of byte offset."""


def scan(path: str, search: str, start: int | None, before: int | None) -> Iterator[tuple[int, LogLine]]:
    """The matching lines with their positions: forward from `start` if it is given, otherwise backward."""
    step, search = -1 if start is None else 1, search.lower()
    for piece in log_files(path)[::step]:
        base = int(piece.suffix[1:]) << _OFFSET_BITS if piece.suffix[1:].isdigit() else 0
        with contextlib.suppress(FileNotFoundError), piece.open("rb") as file:  # Rotation removes pieces.
            size = file.seek(0, 2)
            end = size if before is None else min(size, before - base)
            for block in range(max(0, (start or 0) - base), end, BLOCK)[::step]:
                for offset, record in _records(file, block, min(block + BLOCK, end), search)[::step]:
                    if search in searchable(record.decode(errors="replace").split(" ", 2)[-1]):
                        yield base + offset, _parse(record)


def with_gaps(entries: Iterable[tuple[int, LogLine]], start: int) -> Iterator[tuple[int, LogLine]]:
    """For entries that were read forward from `start`: a system line stands for pieces that rotation has removed."""
    for position, line in entries:
        if (position >> _OFFSET_BITS) - (start >> _OFFSET_BITS) > 1:
            yield position - 1, LogLine(line.timestamp, "system", OMITTED)
        start = position
        yield position, line


def _records(file: BinaryIO, start: int, end: int, search: str) -> list[tuple[int, bytes]]:
    """The whole records that begin in this range; none if `search` is nowhere in them."""
    file.seek(max(0, start - 1))
    if start:
        start += len(file.readline()) - 1
    if start >= end:
        return []
    data = file.read(end - start - 1) + file.readline()
    if search not in searchable(data.decode(errors="replace")):
        return []
    records = data.split(b"\n")[:-1]
    return list(zip(accumulate((len(record) + 1 for record in records), initial=start), records, strict=False))


def _parse(record: bytes) -> LogLine:
    line = record.decode(errors="replace")
    try:
        stamp, kind, text = line.split(" ", 2)
        at = dt.datetime.fromtimestamp(int(stamp) / 1e6, dt.UTC)
    except (ValueError, OverflowError, OSError):  # Torn by a crash or a full disk.
        return LogLine(dt.datetime.fromtimestamp(0, dt.UTC), "user", line)
    return LogLine(at, "system" if kind == "S" else "user", text, kind != "u")
