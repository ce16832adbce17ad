"""Keeps the engine's set of pauses equal to the stored one."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence

from wingbeat.control.periodic import LONGEST, PeriodicTask
from wingbeat.control.workflow.pauses import pauses_in_force
from wingbeat.database import Database, DatabaseUnavailable
from wingbeat.database.group import RECONNECTED
from wingbeat.database.removals import PAUSES_TOPIC
from wingbeat.scheduling.pauses import Pause

log = logging.getLogger(__name__)

RETRY_SECONDS = 1.0


class PauseFeed:
    """The leader reads the pauses when any replica notifies it of a change, and periodically in case it missed one."""

    def __init__(self, db: Database, apply: Callable[[Sequence[Pause]], None]) -> None:
        self._db, self._apply = db, apply
        self._periodic = PeriodicTask("pauses", self.refresh)
        self._reading = asyncio.Lock()  # An older snapshot must not replace a newer one.
        self._subscriptions: list[Callable[[], None]] = []

    def start(self) -> None:
        topics = (PAUSES_TOPIC, RECONNECTED)
        self._subscriptions = [self._db.subscribe(topic, lambda _: self._periodic.wake()) for topic in topics]
        self._periodic.start()

    async def close(self) -> None:
        for unsubscribe in self._subscriptions:
            unsubscribe()
        await self._periodic.close()

    async def refresh(self) -> float:
        """Returns the seconds until the next one. Raises DatabaseUnavailable."""
        async with self._reading:
            self._apply(await self._db.read(pauses_in_force))
        return LONGEST

    async def load(self) -> None:
        """`refresh` for an engine that is about to start: it waits for a database that is unavailable."""
        while True:
            try:
                await self.refresh()
                return
            except DatabaseUnavailable as error:
                log.warning("the engine cannot start until it has read the pauses: %s", error)
                await asyncio.sleep(RETRY_SECONDS)
