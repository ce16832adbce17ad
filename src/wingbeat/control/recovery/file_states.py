"""The present states of files on the server's machine, which is where observed tasks run."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Collection

from cachetools import LRUCache

from wingbeat.sdk.filesystem.states import Stamp, stamp_of, state_of

CLOCK_SECONDS = 2.0
"""The coarsest timestamps of file systems. A newer file could change again without a new stamp."""
_REMEMBERED = 100_000


class FileStates:
    """It reads a file again only if its stamp has changed."""

    def __init__(self) -> None:
        self._known: LRUCache[str, tuple[Stamp, str]] = LRUCache(_REMEMBERED)
        self._lock = threading.Lock()

    async def of(self, paths: Collection[str]) -> dict[str, str]:
        return await asyncio.to_thread(lambda: {path: self._state(path) for path in paths}) if paths else {}

    def _state(self, path: str) -> str:
        stamp = stamp_of(path)
        with self._lock:
            known = self._known.get(path)
        if known is not None and known[0] == stamp:
            return known[1]
        is_settled = bool(stamp) and time.time() - stamp[-1] / 1e9 > CLOCK_SECONDS
        state = state_of(path, stamp)
        if is_settled:
            with self._lock:
                self._known[path] = stamp, state
        return state
