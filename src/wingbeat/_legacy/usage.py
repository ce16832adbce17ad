"""`wingbeat.execution.usage`, for callers that read usage out of an event's message."""

from __future__ import annotations

import msgspec

from wingbeat.database.old_events import decode_message
from wingbeat.resources import event_data


class Usage(msgspec.Struct, frozen=True):
    memory: int
    cpu_seconds: float

    @property
    def event(self) -> str:
        return event_data.Usage(self.memory, self.cpu_seconds).event

    @classmethod
    def from_event(cls, message: str) -> Usage | None:
        data = decode_message(message)
        return cls(data.memory, data.cpu_seconds) if isinstance(data, event_data.Usage) else None
