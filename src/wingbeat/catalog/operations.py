"""Storage operations that may take longer than a request or a reconcile can wait."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

T = TypeVar("T")

KEEP_SECONDS = 30.0
"""How long a result waits for the retry of a caller that timed out. It exceeds the SDK's longest backoff."""


class Operations(Generic[T]):
    """Runs one operation per key, and continues it when its caller is cancelled, so that a retry makes progress.

    Only callers that arrive before the first one has received the result share it."""

    def __init__(self) -> None:
        self._tasks: dict[str, asyncio.Task[T]] = {}

    async def run(self, key: str, operation: Callable[[], Coroutine[Any, Any, T]]) -> T:
        if (task := self._tasks.get(key)) is None:
            task = self._tasks[key] = asyncio.create_task(operation())
        try:
            return await asyncio.shield(task)
        finally:
            if task.done():
                self._forget(key, task)
            else:
                task.add_done_callback(lambda done: done.get_loop().call_later(KEEP_SECONDS, self._forget, key, done))

    def _forget(self, key: str, task: asyncio.Task[T]) -> None:
        if self._tasks.get(key) is task:
            del self._tasks[key]
