"""SQLite: WAL, fully synchronous, one file."""

from __future__ import annotations

import contextlib
import glob
import os
import sqlite3
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from wingbeat.common.privacy import OpenToOthers, close_to_others
from wingbeat.database.errors import CorruptDatabase
from wingbeat.database.group import Session
from wingbeat.database.protocol import DatabaseUnavailable

BUSY_SECONDS = 30.0
"""How long a writer waits for the write lock of another process."""

OLDEST_VERSION = (3, 34)
"""That of RHEL 9. The stage `old-sqlite` tests it."""
OLD_LIBRARY_REMEDY = (
    "install Wingbeat with a Python that brings its own SQLite, from conda-forge or `uv python install`, "
    "or use PostgreSQL"
)

_CORRUPT = {sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB}
_UNAVAILABLE = {
    sqlite3.SQLITE_FULL: "the disk is full; free some space, then try again",
    sqlite3.SQLITE_IOERR: "disk I/O error; check the system log",
    sqlite3.SQLITE_CANTOPEN: "the file cannot be opened; check its folder and permissions",
    sqlite3.SQLITE_READONLY: "the file or its folder is read-only; make both writable",
    sqlite3.SQLITE_PERM: "access to the file was denied; check its permissions",
    sqlite3.SQLITE_BUSY: "it is locked by another process; is a second server running on this folder?",
    sqlite3.SQLITE_LOCKED: "it is locked by another process; is a second server running on this folder?",
    sqlite3.SQLITE_NOMEM: "there is not enough memory",
    sqlite3.SQLITE_PROTOCOL: "file locking failed; is it on a network file system?",
    sqlite3.SQLITE_NOLFS: "the file system does not support large files",
}


def _as_it_is(value: Any) -> Any:
    return value


# For each parameter that is neither text nor a number Python looks for something that adapts it, and raises and catches
# two errors when there is nothing: a tenth of the time of a write.
sqlite3.register_adapter(bytes, _as_it_is)
sqlite3.register_adapter(type(None), _as_it_is)


def _translate(text: str | None, old: str, new: str) -> str | None:
    """As in PostgreSQL, for `old` and `new` of the same length."""
    return text and text.translate(str.maketrans(old, new))


def library_problem() -> str:
    """Why a server cannot use the SQLite of this Python; empty if it can."""
    found = f"this Python uses SQLite {sqlite3.sqlite_version}"
    if sqlite3.sqlite_version_info < OLDEST_VERSION:
        return f"{found}, and Wingbeat needs {OLDEST_VERSION[0]}.{OLDEST_VERSION[1]} or later"
    with contextlib.closing(sqlite3.connect(":memory:")) as scratch:
        try:
            scratch.execute("SELECT json_extract('{}', '$')")  # Optional before 3.38.
        except sqlite3.OperationalError:
            return f"{found} without its JSON functions, which Wingbeat needs"
    return ""


def make_private(path: Path) -> None:
    """Create the database's file with mode 0600, which SQLite copies to its journals, or close an existing one and
    the files beside it to others. Raises DatabaseUnavailable."""
    file = path.resolve()
    with contextlib.suppress(OSError):  # It exists, or SQLite will say why it cannot be created.
        file.touch(0o600, exist_ok=False)  # Closing a descriptor of an open database would release its locks.
    copies = path.parent.glob(f"{glob.escape(path.name)}.before-*")
    for each in filter(os.path.isfile, (file, Path(f"{file}-wal"), Path(f"{file}-shm"), *copies)):
        try:
            with contextlib.suppress(FileNotFoundError):  # Another process has just closed the database.
                close_to_others(each)
        except OpenToOthers as error:
            raise DatabaseUnavailable(f"the database file {error}") from None


class SqliteSession(Session):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self._path = path
        self._saved = 0
        self._writing = False
        try:
            self._db = sqlite3.connect(
                path, timeout=BUSY_SECONDS, isolation_level=None, check_same_thread=False, cached_statements=512
            )
            for pragma in (
                "journal_mode = WAL",
                "synchronous = FULL",
                "foreign_keys = ON",
                "cache_size = -16384",
                "temp_store = MEMORY",
                "wal_autocheckpoint = 4000",  # 16 MB: what is written often is copied back and synced less often
                "journal_size_limit = 67108864",
                "secure_delete = FAST",  # some systems have it write zeros over all that goes
            ):
                self._db.execute("PRAGMA " + pragma).fetchall()
            self._db.create_function("translate", 3, _translate)
        except sqlite3.Error as error:
            raise self.explain(error) or error from error
        self._cursor = self._db.cursor()

    @property
    def raw(self) -> sqlite3.Connection:
        return self._db

    def query(self, sql: str, params: Sequence[Any] = ()) -> list[tuple[Any, ...]]:
        return self._cursor.execute(sql, params).fetchall()

    def execute(self, sql: str, params: Sequence[Any] = ()) -> int:
        return self._cursor.execute(sql, params).rowcount

    def executemany(self, sql: str, rows: Sequence[Sequence[Any]]) -> None:
        self._cursor.executemany(sql, rows)

    def begin_write(self) -> None:
        self._cursor.execute("BEGIN IMMEDIATE")
        self._writing = True
        self._saved = self.revision = self.query("SELECT value FROM revision WHERE id = 1")[0][0]

    @property
    def changes(self) -> int:
        return self._db.total_changes

    def begin_read(self) -> None:
        self._cursor.execute("BEGIN")

    def savepoint(self) -> None:
        self._cursor.execute("SAVEPOINT job")

    def release(self) -> None:
        self._cursor.execute("RELEASE job")

    def rollback_to(self) -> None:
        self._cursor.execute("ROLLBACK TO job")
        self._cursor.execute("RELEASE job")

    def commit(self) -> None:
        if self._writing and self.revision != self._saved:
            self._cursor.execute("UPDATE revision SET value = ? WHERE id = 1", (self.revision,))
        self._cursor.execute("COMMIT")
        self._writing = False

    def rollback(self) -> None:
        self._writing = False
        if self._db.in_transaction:
            self._cursor.execute("ROLLBACK")

    @property
    def in_transaction(self) -> bool:
        return self._db.in_transaction

    def explain(self, error: BaseException) -> Exception | None:
        if not isinstance(error, sqlite3.Error):
            return None
        code = getattr(error, "sqlite_errorcode", None)
        if code is None:
            return None
        if code & 0xFF in _CORRUPT:
            return CorruptDatabase(
                f"the database {self._path} is corrupt or is not a database ({error}). Stop the server, move the file "
                f"away and start again; pre-upgrade backups are next to it as {self._path.name}.before-*"
            )
        advice = _UNAVAILABLE.get(code & 0xFF)
        if advice is None:
            return None
        return DatabaseUnavailable(f"the database {self._path} cannot be used: {advice} ({error})")

    def close(self) -> None:
        self._db.close()


def back_up(session: SqliteSession, target: Path) -> None:
    """A consistent copy of the whole database at `target`, complete or not there at all."""
    partial = target.with_name(target.name + ".part")
    partial.unlink(missing_ok=True)
    partial.touch(0o600)
    copy = sqlite3.connect(partial)
    try:
        session.raw.backup(copy)
    finally:
        copy.close()
    partial.replace(target)
