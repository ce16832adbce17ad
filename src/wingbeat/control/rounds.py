"""What looks for things that are due, again and again."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable

from wingbeat.database import DatabaseUnavailable
from wingbeat.storage import StorageUnavailable
from wingbeat.stores import Unavailable
from wingbeat.supervisor import supervise

log = logging.getLogger(__name__)

LONGEST = 30.0
"""Seconds between two looks at most: other servers may have left something, or the clock may have been set."""
AFTER_A_FAILURE = 10.0


class Rounds:
    """One task that looks, and sleeps until something is due or it is woken."""

    def __init__(self, what: str, look: Callable[[], Awaitable[float]]) -> None:
        """`what` is looked at, in words. `look` does what is due, and returns the seconds until something is again."""
        self._what = what
        self._look = look
        self._wake = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        self._task = supervise(self._what, self._run, leader_only=True)

    async def close(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    def wake(self) -> None:
        """There may be something."""
        self._wake.set()

    @property
    def woken(self) -> bool:
        """Since the current look began."""
        return self._wake.is_set()

    async def _run(self) -> None:
        while True:
            self._wake.clear()
            try:
                wait = await self._look()
            except (DatabaseUnavailable, StorageUnavailable, Unavailable) as error:
                log.error("could not process %s: %s; retrying in %g s", self._what, error, AFTER_A_FAILURE)
                wait = AFTER_A_FAILURE
            with contextlib.suppress(TimeoutError):
                # Not `wait_for`: in Python 3.11 it misses that it is cancelled in the moment in which it is woken.
                async with asyncio.timeout(min(wait, LONGEST)):
                    await self._wake.wait()
