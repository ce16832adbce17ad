"""What acts for a user apart from their own keys."""

from __future__ import annotations

import msgspec

from wingbeat.apps.keys import ALL
from wingbeat.apps.service import AppServing
from wingbeat.database import Connection, Database

MAX_LISTED = 100
"""Of each kind."""
_CONTINUING = {
    "trigger": "SELECT project, domain, task_name || '/' || name FROM triggers "
    "WHERE deployed_by = ? AND active = 1 AND deleted = 0",
    "app": "SELECT project, domain, name FROM apps WHERE created_by = ? AND running = 1 AND deleting = 0",
    "backfill": "SELECT project, domain, id FROM backfills WHERE created_by = ? AND state = 'running'",
    "run": "SELECT project, domain, run FROM actions WHERE created_by = ? AND parent = '' AND ended_at IS NULL",
}


class Offboarded(msgspec.Struct, frozen=True):
    app_keys: list[str] = []
    """Revoked."""
    continuing: list[str] = []
    """Active triggers, running apps, and unfinished backfills and runs. They belong to their projects."""


async def offboard(db: Database, apps: AppServing, user: str) -> Offboarded:
    """Revoke the app keys that the user created, and list their other work."""
    revoked = []
    for key in await apps.keys.list():
        if key.created_by == user:
            await apps.delete_key(key.app, key.name)
            scope = "all apps" if key.app == ALL else f"{key.app.name} in {key.app.project}/{key.app.domain}"
            revoked.append(f"{key.name}, for {scope}")
    return Offboarded(revoked, await db.read(lambda c: _continuing(c, user)))


def _continuing(c: Connection, user: str) -> list[str]:
    found = []
    for kind, query in _CONTINUING.items():
        rows = c.query(f"{query} ORDER BY 1, 2, 3 LIMIT ?", (user, MAX_LISTED + 1))
        found += [f"{kind} {name} in {project}/{domain}" for project, domain, name in rows[:MAX_LISTED]]
        if len(rows) > MAX_LISTED:
            found.append(f"and more {kind}s")
    return found
