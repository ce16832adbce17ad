"""The audit log: changes, refused changes and failed logins. It holds names, never inputs or secrets."""

from __future__ import annotations

import datetime as dt
import logging

import msgspec

from wingbeat.database import Database, DatabaseUnavailable
from wingbeat.database.times import from_micros, to_micros

log = logging.getLogger(__name__)
MAX_FIELD = 500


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
