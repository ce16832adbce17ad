"""Released names that `wingbeat.logs` has made unnecessary."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path
from typing import Protocol, runtime_checkable

from wingbeat.logs import LogLine
from wingbeat.logs.files import _Reader
from wingbeat.resources import ActionId

NOT_STARTED_POLL = 0.5
SILENCE_SECONDS = 3600.0
FOLLOW_BYTES = 2**18


@runtime_checkable
class BatchSource(Protocol):
    def lines(self, id: ActionId, attempt: int, *, follow: bool, last: int = 0) -> AsyncIterator[Sequence[LogLine]]:
        """As `LogSource.read`, in batches; `last` begins that many lines before the end of what is there now."""


def read_log(path: str | Path) -> Iterator[LogLine]:
    """Every line that is there now, oldest first, in bounded memory."""
    reader = _Reader(Path(path))
    try:
        while lines := reader.read():
            yield from lines
    finally:
        reader.close()
