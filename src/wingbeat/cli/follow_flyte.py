"""The default of the setting `follow_flyte`: on, but off for a data folder from before 0.4.

A command needs it before it has a server, so `wingbeat up` records it in the folder. Until then, the database tells:
0.4 may have migrated an older one, and left no other trace of that.
"""

from __future__ import annotations

import contextlib

from wingbeat.backup import BackupError
from wingbeat.backup.locations import last_used
from wingbeat.cli.elsewhere import find_elsewhere
from wingbeat.database.protocol import DatabaseUnavailable
from wingbeat.server.config.settings import Settings
from wingbeat.server.local.folder import DataFolder

_MIGRATION_OF_0_4, _KEPT_BY_IT = 26, "apps_preflights"
"""It lists that setting in `kept_defaults` if the database is already in use."""


class UnknownAge(Exception):
    """The database of a data folder cannot be read; says why."""


def follows_by_default(settings: Settings) -> bool:
    """For the data folder of `settings`, whether or not its server runs. Raises UnknownAge."""
    folder = DataFolder(settings.data_dir)
    if folder.follows_flyte is not None:
        return folder.follows_flyte
    if folder.is_unused:
        return True
    if other := find_elsewhere(folder, None):  # Two hosts must not open one SQLite file.
        raise UnknownAge(other.reason)
    try:
        return not _predates_0_4(last_used(settings).database or str(folder.path / "wingbeat.db"))
    except (BackupError, DatabaseUnavailable, ImportError, OSError) as error:
        raise UnknownAge(str(error)) from error


def record_default(settings: Settings) -> None:
    """To be called with the folder's lock. An option of `up` is recorded too, because other commands do not see it."""
    folder = DataFolder(settings.data_dir)
    if settings.origins["follow_flyte"].startswith("--") and settings.follow_flyte != "auto":
        folder.keep_follows_flyte(settings.follow_flyte == "on")
    else:
        with contextlib.suppress(UnknownAge):  # The next start tries again.
            folder.keep_follows_flyte(follows_by_default(settings))


def _predates_0_4(database: str) -> bool:
    from wingbeat.backup.tables import connect, sqlite_path

    if (file := sqlite_path(database)) and not file.exists():
        return False
    with connect(database) as tables:
        applied = tables.applied()
        if _MIGRATION_OF_0_4 not in applied:
            return bool(applied)
        return bool(tables.session.query("SELECT 1 FROM kept_defaults WHERE setting = ?", (_KEPT_BY_IT,)))
