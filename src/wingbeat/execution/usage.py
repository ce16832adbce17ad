"""The measured resource usage of an attempt. It is stored as an event, so every client shows it."""

from __future__ import annotations

import re

import msgspec

_EVENT = re.compile(r"peak memory (\d+) MiB, CPU time (\d+\.\d+) s")


class Usage(msgspec.Struct, frozen=True):
    memory: int
    """The peak resident bytes of the largest process."""
    cpu_seconds: float

    @property
    def event(self) -> str:
        return f"peak memory {round(self.memory / 2**20)} MiB, CPU time {self.cpu_seconds:.2f} s"

    @classmethod
    def from_event(cls, message: str) -> Usage | None:
        match = _EVENT.fullmatch(message)
        return cls(int(match[1]) * 2**20, float(match[2])) if match else None
