"""How many of a kind may be under way at once: places that are taken and given back, and a queue for those who wait.

Held in memory. Who has a place knows so from its own state, and takes it again (`hold`) after a restart.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from itertools import islice


class ResourceManager:
    def __init__(self, on_free: Callable[[str], None] = lambda token: None) -> None:
        """`on_free` is told of each token that waits and could have a place now."""
        self._on_free = on_free
        self._held: dict[str, set[str]] = defaultdict(set)
        self._waiting: dict[str, dict[str, None]] = defaultdict(dict)
        self._limits: dict[str, int] = {}

    def allocate(self, resource: str, token: str, limit: int) -> bool:
        """A place among at most `limit` (0: no limit). False: it waits, and who came first is first."""
        self._limits[resource] = limit
        held, waiting = self._held[resource], self._waiting[resource]
        if token in held:
            return True
        waiting.setdefault(token)
        if limit and token not in islice(waiting, max(limit - len(held), 0)):
            return False
        self.hold(resource, token)
        return True

    def hold(self, resource: str, token: str) -> None:
        """It has a place already, whatever the limit says."""
        self._waiting[resource].pop(token, None)
        self._held[resource].add(token)

    def release(self, resource: str, token: str) -> None:
        """Give a place back, or no longer wait for one. Idempotent."""
        held, waiting = self._held[resource], self._waiting[resource]
        if token not in held and token not in waiting:
            return
        waiting.pop(token, None)  # It may have been told of a free place, which is now the next one's.
        held.discard(token)
        for other in list(islice(waiting, max(self._limits.get(resource, 0) - len(held), 0))):
            self._on_free(other)

    def in_use(self, resource: str) -> int:
        return len(self._held[resource])
