"""Records of actions: what every reader looks at, kept by applying events (rules: `projection`).

Two layers: functions that take a `Connection`, for those who write records together with something else in one
transaction, and `Records` for everyone else. Every change notifies topic `records` with a `RecordChange`.
"""

from __future__ import annotations

import datetime as dt
import hashlib
from collections.abc import Sequence
from functools import lru_cache
from typing import Any

import msgspec

from wingbeat.database import queries, rows
from wingbeat.database.errors import RecordNotFound
from wingbeat.database.paging import Page
from wingbeat.database.projection import (
    ActionState,
    AttemptState,
    apply_to_action,
    apply_to_attempt,
    decode_attempt,
    encode_attempt,
    to_record,
)
from wingbeat.database.protocol import Connection, Database
from wingbeat.database.queries import Order, RecordQuery
from wingbeat.database.results import remove_results
from wingbeat.database.times import to_micros
from wingbeat.resources import (
    TERMINAL_PHASES,
    ActionEvent,
    ActionId,
    ActionPhase,
    ActionRecord,
    ActionType,
    AttemptRecord,
    Reason,
    RunId,
)

TOPIC = "records"

_SELECT_ATTEMPT = f"SELECT body FROM attempts WHERE {rows.KEY} AND attempt = ?"
_UPSERT_ATTEMPT = (
    "INSERT INTO attempts (org, project, domain, run, name, attempt, body) VALUES (?, ?, ?, ?, ?, ?, ?) "
    "ON CONFLICT (org, project, domain, run, name, attempt) DO UPDATE SET body = excluded.body"
)
_KEEP_ATTEMPT = (
    "INSERT INTO attempts (org, project, domain, run, name, attempt, body) "
    "SELECT org, project, domain, run, name, attempts, newest_attempt FROM actions "
    f"WHERE {rows.KEY} AND newest_attempt IS NOT NULL "
    "ON CONFLICT (org, project, domain, run, name, attempt) DO UPDATE SET body = excluded.body"
)
"""The newest attempt becomes an older one."""
_TERMINAL = ", ".join(str(int(p)) for p in sorted(TERMINAL_PHASES))

Key = tuple[str, str, str, str, str]


def key(id: ActionId) -> Key:
    return (id.org, id.project, id.domain, id.run, id.action)


class RecordChange(msgspec.Struct, frozen=True, gc=False):
    """What topic `records` tells: a record of this identity has changed."""

    id: ActionId
    row: rows.Row | None = None
    """The record as of this change, where whoever changed it had it at hand."""

    # What follows is only there with a row, and read from it: most changes are replaced by the next before anybody
    # wants the whole record.

    @property
    def parent(self) -> str:
        assert self.row is not None
        return str(self.row[rows.PARENT])

    @property
    def action_type(self) -> ActionType:
        assert self.row is not None
        return rows.TYPES[self.row[rows.TYPE]]

    @property
    def phase(self) -> ActionPhase:
        assert self.row is not None
        return rows.PHASES[self.row[rows.PHASE]]

    @property
    def artifacts_due(self) -> bool:
        assert self.row is not None
        return bool(self.row[rows.ARTIFACTS_DUE])

    @property
    def revision(self) -> int:
        assert self.row is not None
        return int(self.row[-1])

    def record(self) -> ActionRecord:
        assert self.row is not None
        return rows.to_record(self.row)


class _Known(msgspec.Struct):
    """A record as the writer left it, with its newest attempt."""

    row: rows.Row
    action: ActionState
    """What the row says of it."""
    attempt: int
    state: AttemptState


# --- functions on a connection


@lru_cache(maxsize=64)
def _digest(data: bytes) -> str:
    """Most come again and again: the template and the specification of one task."""
    return hashlib.sha256(data).hexdigest()


def put_blob(c: Connection, data: bytes) -> str:
    """Keep `data`; returns the hex SHA-256 to get it back by. The same bytes are kept once."""
    digest = _digest(data)
    if c.memo.get(digest) is None:
        c.execute("INSERT INTO blobs (digest, data) VALUES (?, ?) ON CONFLICT DO NOTHING", (digest, data))
        c.memo.put(digest, True)
    return digest


def get_blob(c: Connection, digest: str) -> bytes | None:
    found = c.query("SELECT data FROM blobs WHERE digest = ?", (digest,))
    return bytes(found[0][0]) if found else None


def get_record(c: Connection, id: ActionId) -> ActionRecord | None:
    found = c.query(f"SELECT {rows.COLUMNS} FROM actions WHERE {rows.KEY}", key(id))
    return rows.to_record(found[0]) if found else None


def insert_record(c: Connection, record: ActionRecord, spec: bytes = b"") -> bool:
    """Insert unless there is one already; True if inserted. With `spec`, `spec_digest` is set from it."""
    id = record.id
    row = rows.to_row(record, put_blob(c, spec) if spec else record.spec_digest, c.next_revision())
    if not c.execute(rows.INSERT, row):
        return False
    if record.labels:
        c.executemany(
            "INSERT INTO action_labels (org, project, domain, run, name, label, value) VALUES (?, ?, ?, ?, ?, ?, ?)",
            [(*key(id), label, value) for label, value in record.labels.items()],
        )
    c.memo.put((TOPIC, id), _Known(row, rows.state_of(row), record.attempts, AttemptState()))
    c.notify(TOPIC, RecordChange(id, row))
    return True


def describe_record(c: Connection, record: ActionRecord, spec: bytes) -> None:
    """Replace what the stored record was made with. What has happened to the action since stays."""
    given = rows.to_row(record, put_blob(c, spec), 0)[rows.PARENT : rows.PHASE]
    c.execute(rows.UPDATE_GIVEN, (*given, c.next_revision(), *key(record.id)))
    _changed_in_place(c, record.id)


def remove_record(c: Connection, id: ActionId) -> None:
    """Forget an action, so that a better record can take its place."""
    remove_results(c, id)
    for table in ("input_summaries", "attempt_samples", "action_labels", "attempts", "actions"):
        c.execute(f"DELETE FROM {table} WHERE {rows.KEY}", key(id))
    c.memo.drop((TOPIC, id))


def renew_record(c: Connection, record: ActionRecord, at: dt.datetime) -> None:
    """Forget what has happened to an action, which begins anew."""
    fresh = ActionRecord(id=record.id, created_at=at)
    state = {name: getattr(fresh, name) for name in ActionState.__struct_fields__}
    remove_record(c, record.id)
    insert_record(c, msgspec.structs.replace(record, created_at=at, **state))


def apply_events(c: Connection, events: Sequence[ActionEvent], *, wait_reason: str | None = None) -> int:
    """Apply events, in order. Those of actions without a record are dropped: the record was never made, or removed;
    returns how many. `wait_reason`, when given, is written last to the action of the last event."""
    dropped = 0
    for event in events:
        dropped += not _apply(c, event, wait_reason if event is events[-1] else None)
    return dropped


def _apply(c: Connection, event: ActionEvent, wait_reason: str | None) -> bool:
    """False if there is no record."""
    id = event.id
    known = _known(c, id, event.attempt)
    if known is None:
        return False
    before = known.action
    action = msgspec.structs.replace(before)
    changed = apply_to_attempt(known.state, event)
    if changed:
        apply_to_action(action, known.state, event)
    if wait_reason is not None and action.phase not in TERMINAL_PHASES:
        action.wait_reason = wait_reason
    if not changed:
        if action != before:
            _update(c, id, known, action)
        return True
    body = encode_attempt(known.state)
    if event.attempt != action.attempts:
        c.execute(_UPSERT_ATTEMPT, (*key(id), event.attempt, body))
        _update(c, id, known, action)
        return True
    if event.attempt != before.attempts:
        c.execute(_KEEP_ATTEMPT, key(id))
    _update(c, id, known, action, body)
    return True


def _known(c: Connection, id: ActionId, attempt: int) -> _Known | None:
    """The record with that attempt of it, without a question to the database where that is known."""
    known: _Known | None = c.memo.get((TOPIC, id))
    if known is not None and known.attempt == attempt:
        return known
    found = c.query(f"SELECT {rows.COLUMNS}, newest_attempt FROM actions WHERE {rows.KEY}", key(id))
    if not found:
        return None
    *columns, body = found[0]
    row = tuple(columns)
    action = rows.state_of(row)
    if body is None or action.attempts != attempt:
        bodies = c.query(_SELECT_ATTEMPT, (*key(id), attempt))
        body = bodies[0][0] if bodies else None
    return _Known(row, action, attempt, AttemptState() if body is None else decode_attempt(body))


def _update(
    c: Connection, id: ActionId, known: _Known, state: ActionState, newest_attempt: bytes | None = None
) -> None:
    """Store the state of an action, and what is known of its newest attempt where that has changed."""
    revision = c.next_revision()
    values = (*msgspec.structs.astuple(state), revision)
    known.row, known.action = rows.with_state(known.row, values), state
    if newest_attempt is None:
        c.execute(rows.UPDATE_STATE, (*values, *key(id)))
    else:
        c.execute(rows.UPDATE_WITH_ATTEMPT, (*values, newest_attempt, *key(id)))
    c.memo.put((TOPIC, id), known)
    c.notify(TOPIC, RecordChange(id, known.row))


def set_wait_reason(c: Connection, id: ActionId, reason: str) -> None:
    """Say why the action waits ("": it does not). Nothing happens to a terminal one."""
    changed = c.execute(
        f"UPDATE actions SET wait_reason = ?, revision = ? WHERE {rows.KEY} AND phase NOT IN ({_TERMINAL}) "
        "AND wait_reason <> ?",
        (reason, c.next_revision(), *key(id), reason),
    )
    if changed:
        _changed_in_place(c, id)


def add_remark(c: Connection, record: ActionRecord, reason: Reason) -> None:
    """Tell something beside the last attempt of an action that has ended; nothing else of it changes."""
    if record.attempts:
        at = record.ended_at or reason.occurred_at
        event = ActionEvent(
            id=record.id, attempt=record.attempts, phase=record.phase, occurred_at=at, reasons=(reason,)
        )
        apply_events(c, [event])


def artifacts_due(c: Connection, limit: int) -> list[ActionRecord]:
    """Actions that have ended and whose artifacts are still to be registered, oldest first."""
    sql = (
        f"SELECT {rows.COLUMNS} FROM actions WHERE artifacts_due = 1 AND phase IN ({_TERMINAL}) "
        "ORDER BY created_at LIMIT ?"
    )
    return [rows.to_record(row) for row in c.query(sql, (limit,))]


def set_artifacts_done(c: Connection, id: ActionId) -> bool:
    """False if they were not due: another server has registered them."""
    c.memo.drop((TOPIC, id))
    c.next_revision()
    return bool(c.execute(f"UPDATE actions SET artifacts_due = 0 WHERE {rows.KEY} AND artifacts_due = 1", key(id)))


def set_heard(c: Connection, id: ActionId, at: dt.datetime) -> None:
    """Note that there was news of the action, whether or not they have changed anything."""
    c.execute(
        f"UPDATE actions SET updated_at = ?, revision = ? WHERE {rows.KEY}",
        (to_micros(at), c.next_revision(), *key(id)),
    )
    _changed_in_place(c, id)


def set_abort(c: Connection, target: ActionId | RunId, reason: str, by: str) -> int:
    """Note that the action, or every action of the run, was asked to stop. The first request wins and what is
    terminal is left alone. Returns how many records changed."""
    scope = "org = ? AND project = ? AND domain = ? AND run = ?"
    params: list[Any] = [target.org, target.project, target.domain, target.run]
    if isinstance(target, ActionId):
        scope += " AND name = ?"
        params.append(target.action)
    revision = c.next_revision()
    c.execute(
        f"UPDATE actions SET abort_reason = ?, aborted_by = ?, revision = ? WHERE {scope} "
        f"AND phase NOT IN ({_TERMINAL}) AND abort_reason = ''",
        (reason, by, revision, *params),
    )
    changed = c.query(f"SELECT {rows.COLUMNS} FROM actions WHERE {scope} AND revision = ?", (*params, revision))
    for row in changed:
        _changed_in_place(c, ActionId(*row[:5]), tuple(row))
    return len(changed)


def _changed_in_place(c: Connection, id: ActionId, row: rows.Row | None = None) -> None:
    c.memo.drop((TOPIC, id))
    c.notify(TOPIC, RecordChange(id, row))


def list_attempts(c: Connection, id: ActionId) -> list[AttemptRecord]:
    found = dict(c.query(f"SELECT attempt, body FROM attempts WHERE {rows.KEY}", key(id)))
    newest = f"SELECT attempts, newest_attempt FROM actions WHERE {rows.KEY} AND newest_attempt IS NOT NULL"
    found.update(c.query(newest, key(id)))
    return [to_record(attempt, decode_attempt(found[attempt])) for attempt in sorted(found)]


def list_records(c: Connection, query: RecordQuery) -> list[ActionRecord]:
    condition, params = queries.where(query)
    sql = f"SELECT {rows.COLUMNS} FROM actions WHERE {condition} ORDER BY {queries.order(query)}"
    if query.limit or query.offset:
        sql += " LIMIT ? OFFSET ?"
        params.extend((query.limit or 2**62, query.offset))
    return [rows.to_record(row) for row in c.query(sql, params)]


class Records:
    """Records of one database. All methods may raise DatabaseUnavailable."""

    def __init__(self, db: Database) -> None:
        self._db = db

    @property
    def database(self) -> Database:
        return self._db

    async def get(self, id: ActionId) -> ActionRecord:
        """Raises RecordNotFound."""
        record = await self._db.read(lambda c: get_record(c, id))
        if record is None:
            raise RecordNotFound(f"action {id} not found")
        return record

    async def attempts(self, id: ActionId) -> list[AttemptRecord]:
        """By attempt number; empty before the first event, and for an unknown action."""
        return await self._db.read(lambda c: list_attempts(c, id))

    async def insert(self, record: ActionRecord, spec: bytes = b"") -> tuple[ActionRecord, bool]:
        """Insert, or find the one that is there; and whether it was inserted."""

        def job(c: Connection) -> tuple[ActionRecord, bool]:
            created = insert_record(c, record, spec)
            stored = get_record(c, record.id)
            assert stored is not None
            return stored, created

        return await self._db.write(job)

    async def children(self, parent: ActionId) -> list[ActionRecord]:
        """Direct children, oldest first."""
        query = RecordQuery(
            org=parent.org,
            project=parent.project,
            domain=parent.domain,
            run=parent.run,
            parent=parent.action,
            order_by=(Order("created_at", False),),
            limit=0,
        )
        return await self.list(query)

    async def list(self, query: RecordQuery) -> list[ActionRecord]:
        """Raises BadQuery."""
        return await self._db.read(lambda c: list_records(c, query))

    async def page(self, query: RecordQuery, token: str) -> tuple[Sequence[ActionRecord], str]:
        """Up to `query.limit` records after `token`, and the next token. Raises BadQuery."""
        page, (condition, params) = Page(queries.sort_keys(query), query.limit, token), queries.where(query)

        def job(c: Connection) -> tuple[Sequence[ActionRecord], str]:
            found, following = page.read(c, rows.COLUMNS, "actions", condition, params)
            return [rows.to_record(row) for row in found], following

        return await self._db.read(job)

    async def count(self, query: RecordQuery) -> int:
        """How many records there are, whatever limit and offset say. Raises BadQuery."""
        condition, params = queries.where(query)
        found = await self._db.read(lambda c: c.query(f"SELECT COUNT(*) FROM actions WHERE {condition}", params))
        return int(found[0][0])

    async def phase_counts(self, query: RecordQuery) -> dict[ActionPhase, int]:
        """How many of the records are in each phase, whatever limit and offset say. Raises BadQuery."""
        condition, params = queries.where(query)
        sql = f"SELECT phase, COUNT(*) FROM actions WHERE {condition} GROUP BY phase ORDER BY phase"
        return {ActionPhase(phase): count for phase, count in await self._db.read(lambda c: c.query(sql, params))}

    async def children_phase_counts(self, run: RunId) -> dict[str, dict[ActionPhase, int]]:
        """For each action of the run that has children: how many of them are in each phase."""
        sql = (
            "SELECT parent, phase, COUNT(*) FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ? "
            "AND parent <> '' GROUP BY parent, phase ORDER BY parent, phase"
        )
        params = (run.org, run.project, run.domain, run.run)
        result: dict[str, dict[ActionPhase, int]] = {}
        for parent, phase, count in await self._db.read(lambda c: c.query(sql, params)):
            result.setdefault(parent, {})[ActionPhase(phase)] = count
        return result

    async def blob(self, digest: str) -> bytes:
        """Raises RecordNotFound."""
        data = await self._db.read(lambda c: get_blob(c, digest))
        if data is None:
            raise RecordNotFound(f"no blob found with digest {digest or '(empty)'}")
        return data

    async def put_blob(self, data: bytes) -> str:
        return await self._db.write(lambda c: put_blob(c, data))

    async def apply(self, events: Sequence[ActionEvent]) -> None:
        """Apply events in order; see `projection` for the rules."""
        await self._db.write(lambda c: apply_events(c, events))

    async def set_abort(self, target: ActionId | RunId, reason: str, by: str) -> int:
        return await self._db.write(lambda c: set_abort(c, target, reason, by))

    async def set_wait_reason(self, id: ActionId, reason: str) -> None:
        await self._db.write(lambda c: set_wait_reason(c, id, reason))
