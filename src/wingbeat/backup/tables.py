"""Dumps and loads all tables of SQLite or PostgreSQL within one transaction."""

from __future__ import annotations

import contextlib
import itertools
import sqlite3
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Any

from wingbeat.backup import BackupError
from wingbeat.backup.archive import CHUNK, Batch
from wingbeat.database.group import Session
from wingbeat.database.migrate import Migration, load, migrate
from wingbeat.database.sqlite import SqliteSession


def sqlite_path(location: str) -> Path | None:
    """None for PostgreSQL."""
    return None if location.startswith(("postgresql://", "postgres://")) else Path(location.removeprefix("sqlite://"))


def migrations_of(numbers: Collection[int], what: str) -> list[Migration]:
    known = [migration for migration in load() if migration.number in numbers]
    if unknown := set(numbers) - {migration.number for migration in known}:
        raise BackupError(f"{what} has migration {max(unknown)}, which needs a newer version. Upgrade Wingbeat")
    return known


def columns_of(migrations: list[Migration]) -> dict[str, list[str]]:
    """The tables that `migrations` create, in order. A database may also hold tables that are not ours."""
    with contextlib.closing(sqlite3.connect(":memory:")) as scratch:
        for migration in migrations:
            for statement in migration.statements:
                scratch.execute(statement)
        names = scratch.execute("SELECT name FROM sqlite_master WHERE type = 'table' ORDER BY rowid").fetchall()
        return {name: [row[1] for row in scratch.execute(f"PRAGMA table_info({name})")] for (name,) in names}


class Tables:
    def __init__(self, session: Session) -> None:
        self.session = session
        self._sqlite = isinstance(session, SqliteSession)
        self._cursors = itertools.count()

    def applied(self) -> list[int]:
        """The numbers of the applied migrations; none in an empty database."""
        exists = (
            "SELECT 1 FROM sqlite_master WHERE name = 'schema_migrations'"
            if self._sqlite
            else "SELECT 1 WHERE to_regclass('schema_migrations') IS NOT NULL"
        )
        if not self.session.query(exists):
            return []
        return [number for (number,) in self.session.query("SELECT number FROM schema_migrations ORDER BY number")]

    def scan(self, query: str) -> Iterator[tuple[Any, ...]]:
        """Stream the rows of a query. Other statements may run meanwhile."""
        if isinstance(self.session, SqliteSession):
            cursor = self.session.raw.execute(query)
            while row := cursor.fetchone():
                yield row
            return
        name = f"scan{next(self._cursors)}"
        self.session.execute(f"DECLARE {name} CURSOR FOR {query}")
        while rows := self.session.query(f"FETCH 200 FROM {name}"):
            yield from rows
        self.session.execute(f"CLOSE {name}")

    def dump(self, table: str, columns: list[str]) -> Iterator[Batch]:
        rows, size = [], 0
        for row in self.scan(f"SELECT {_quoted(columns)} FROM {table}"):
            rows.append(row)
            size += sum(len(value) + 8 if isinstance(value, str | bytes) else 8 for value in row)
            if size >= CHUNK:
                yield Batch(table, columns, rows)
                rows, size = [], 0
        if rows:
            yield Batch(table, columns, rows)

    def migrate(self, migrations: list[Migration]) -> None:
        migrate(
            self.session,
            migrations,
            where="",
            translate=self._translate,
            transaction=contextlib.nullcontext,
            postgresql=not self._sqlite,
        )

    def _translate(self, statement: str) -> str:
        if self._sqlite:
            return statement
        from wingbeat.database.postgresql import translate_schema

        return translate_schema(statement)

    def insert(self, batch: Batch) -> None:
        rows = batch.rows
        if not self._sqlite:  # PostgreSQL cannot store NUL in text.
            rows = [tuple(v.replace("\0", "\ufffd") if isinstance(v, str) else v for v in row) for row in rows]
        marks = ", ".join("?" * len(batch.columns))
        self.session.executemany(f"INSERT INTO {batch.table} ({_quoted(batch.columns)}) VALUES ({marks})", rows)


def _quoted(columns: list[str]) -> str:
    return ", ".join(f'"{column}"' for column in columns)


@contextlib.contextmanager
def connect(location: str) -> Iterator[Tables]:
    """Connect without migrating. What the block does not commit is rolled back."""
    session: Session
    errors: type[Exception]
    if path := sqlite_path(location):
        session, errors = SqliteSession(path), sqlite3.Error
    else:
        import psycopg

        from wingbeat.database.postgresql import PostgresqlSession

        session, errors = PostgresqlSession(location, ""), psycopg.Error
    try:
        yield Tables(session)
    except errors as error:
        raise BackupError(str(session.explain(error) or f"the database refused a statement: {error}")) from error
    finally:
        session.close()
