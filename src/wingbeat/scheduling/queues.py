"""Named queues: their settings, and the keys that a name may carry."""

from __future__ import annotations

from collections.abc import Container

import msgspec

ANY_KEY = "/*"
"""Ends the name in a setting that applies to each key of a queue."""
MAX_QUEUE_BYTES = 500
"""Of a name with its key, in UTF-8. Earlier releases, and Flyte's control plane, may have stored longer ones."""


class Rate(msgspec.Struct, frozen=True):
    interval: float
    """Seconds between two starts."""
    text: str
    """As it was configured, for messages."""


class Queue(msgspec.Struct, frozen=True):
    """The settings of a named queue."""

    limit: int = 0
    """Concurrency limit; 0 is unlimited."""
    priority: int = 0
    """Higher priorities are admitted first."""
    key_limit: int = 0
    """The concurrency limit of each key."""
    rate: Rate | None = None
    key_rate: Rate | None = None

    @property
    def is_limited(self) -> bool:
        return bool(self.limit or self.key_limit or self.rate or self.key_rate)


NO_QUEUE = Queue()


def configured_name(queue: str, names: Container[str]) -> str:
    """The configured queue that `queue` belongs to: itself, or the longest NAME of `NAME/KEY`. Otherwise `queue`."""
    name = queue
    if len(queue) > MAX_QUEUE_BYTES and queue not in names:
        name = queue[: MAX_QUEUE_BYTES + 1].rpartition("/")[0]
    while name and name not in names:
        name = name.rpartition("/")[0]
    return name or queue
