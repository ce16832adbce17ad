"""The health of a bucket: one write at start-up, then only reads."""

from __future__ import annotations

import asyncio

import structlog

from wingbeat.database import Database
from wingbeat.storage import ObjectMissing, Storage, StorageUnavailable

log = structlog.get_logger("wingbeat.server")

INTERVAL = 60.0
START_SECONDS = 10.0
"""How long an established installation waits for the bucket before it starts without it."""


class BucketHealth:
    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._verified = False

    @property
    def verified(self) -> bool:
        return self._verified

    async def verify(self) -> None:
        """Check all permissions, unless that has succeeded before. Raises StorageUnavailable."""
        if not self._verified:
            await self._storage.check()
            self._verified = True

    async def verify_at_start(self, database: Database) -> None:
        """Raise for a wrong configuration, and carry on in an outage.

        A bucket that does not respond may be either. It counts as an outage if there are runs or apps to serve.
        """
        used = await database.read(lambda c: any(c.query(f"SELECT 1 FROM {t} LIMIT 1") for t in ("actions", "apps")))
        try:
            async with asyncio.timeout(START_SECONDS if used else None):
                await self.verify()
        except (StorageUnavailable, TimeoutError) as error:
            if not used or _refused(error):
                raise
            log.warning("starting without the storage", error=str(error) or "no response")

    async def probe(self) -> None:
        from wingbeat.storage.objects import MARKER

        if self._verified:
            try:
                await self._storage.head(self._storage.join(MARKER))
            except ObjectMissing:  # Either the object or the whole bucket was deleted.
                self._verified = False
        await self.verify()


def _refused(error: Exception) -> bool:
    from obstore.exceptions import NotFoundError, PermissionDeniedError, UnauthenticatedError

    return isinstance(error.__cause__, (NotFoundError, FileNotFoundError, PermissionDeniedError, UnauthenticatedError))
