"""Released names that `wingbeat.logs` has made unnecessary."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Protocol, runtime_checkable

from wingbeat.logs import LogLine
from wingbeat.resources import ActionId

NOT_STARTED_POLL = 0.5
SILENCE_SECONDS = 3600.0
FOLLOW_BYTES = 2**18


@runtime_checkable
class BatchSource(Protocol):
    def lines(self, id: ActionId, attempt: int, *, follow: bool, last: int = 0) -> AsyncIterator[Sequence[LogLine]]:
        """As `LogSource.read`, in batches; `last` begins that many lines before the end of what is there now."""
