"""The audit log: changes, refused changes and failed logins. It holds names, never inputs or secrets."""

from __future__ import annotations

import asyncio
import datetime as dt
import logging

import msgspec

from wingbeat.database import Database, DatabaseUnavailable
from wingbeat.database.times import from_micros, to_micros

log = logging.getLogger(__name__)
MAX_FIELD = 500
PRUNE_SECONDS = 3600.0
_BATCH = 5000


class AuditEntry(msgspec.Struct, frozen=True):
    time: dt.datetime
    actor: str
    address: str
    operation: str
    project: str
    target: str
    outcome: str
    """`ok`, `denied` or `failed`."""


class AuditLog:
    def __init__(self, db: Database) -> None:
        self._db = db

    async def record(
        self, actor: str, address: str, operation: str, outcome: str, *, project: str = "", target: str = ""
    ) -> None:
        """The operation has already happened, so without a database the entry goes to the server log."""
        fields = (actor, address, operation, project, target, outcome)
        # Clients choose these strings, and admins read them in a terminal.
        printable = ["".join(c if c.isprintable() else "?" for c in field[:MAX_FIELD]) for field in fields]
        row = (to_micros(dt.datetime.now(dt.UTC)), *printable)
        try:
            await self._db.write(lambda c: c.execute("INSERT INTO audit_log VALUES (?, ?, ?, ?, ?, ?, ?)", row))
        except DatabaseUnavailable as error:
            log.error("could not store the audit entry %s: %s", printable, error)

    async def prune(self, keep: float | None) -> None:
        """Delete entries older than `keep` seconds. 0 or None keeps all."""
        if not keep:
            return
        before = int(max(0, to_micros(dt.datetime.now(dt.UTC)) - keep * 1e6))
        oldest = "SELECT occurred_at FROM audit_log WHERE occurred_at < ? ORDER BY occurred_at LIMIT ?"
        sql = f"DELETE FROM audit_log WHERE occurred_at IN ({oldest})"
        while await self._db.write(lambda c: c.execute(sql, (before, _BATCH))):
            pass  # In batches, so that other writes get their turn.

    async def keep_pruning(self, keep: float | None) -> None:
        while True:
            try:
                await self.prune(keep)
            except DatabaseUnavailable as error:
                log.warning("could not prune the audit log: %s", error)
            await asyncio.sleep(PRUNE_SECONDS)

    async def entries(self, *, actor: str = "", project: str = "", limit: int = 100) -> list[AuditEntry]:
        """The newest entries, oldest first."""
        wanted = {column: value for column, value in (("actor", actor), ("project", project)) if value}
        where = " AND ".join(f"{column} = ?" for column in wanted) or "1 = 1"
        sql = (
            "SELECT occurred_at, actor, address, operation, project, target, outcome FROM audit_log "
            f"WHERE {where} ORDER BY occurred_at DESC LIMIT ?"
        )
        rows = await self._db.read(lambda c: c.query(sql, (*wanted.values(), limit)))
        return [AuditEntry(from_micros(row[0]), *row[1:]) for row in reversed(rows)]
