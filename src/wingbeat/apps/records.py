"""Apps as the database holds them: what shall be, each revision's making, and the history of what was told."""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Sequence
from typing import Any

import msgspec
from flyteidl2.app.app_definition_pb2 import Meta

from wingbeat.apps.addresses import key
from wingbeat.apps.backend import AppId, Share
from wingbeat.apps.conditions import Condition
from wingbeat.apps.traffic import without_unusable_tags
from wingbeat.database import Connection, Database
from wingbeat.database.paging import Page
from wingbeat.database.times import from_micros, optional_micros, optional_time, to_micros

TOPIC = "apps"
"""Notifications of the database; the key is an `AppId` as a tuple."""
MAX_REVISIONS = 50
"""Kept for each app, to roll back to."""

_RESTART = "wingbeat.dev/restart"
"""A label that exists only in the stored `meta`. It holds `restart` and `restart_failure`."""
_TOKENS = "wingbeat.dev/tokens"
"""Another such label, for `issued` and `revoked_before`."""

ONE = "org = ? AND project = ? AND domain = ? AND name = ?"
_COLUMNS = (
    "org, project, domain, name, label, running, deleting, revision, deployment_id, spec, meta, conditions, "
    "created_by, created_at, updated_at, started_at, traffic"
)


class AppRecord(msgspec.Struct, frozen=True, kw_only=True):
    id: AppId
    label: str
    running: bool
    """What shall be: running (which includes idle at zero) or stopped."""
    deleting: bool = False
    """On its way out: nobody sees it any more, its processes may still be ending."""
    revision: int
    """The newest."""
    deployment_id: str
    spec: bytes
    """`flyteidl2.app.Spec` of the last deployment."""
    meta: bytes
    """`flyteidl2.app.Meta` of it, without identity and revision."""
    conditions: list[Condition]
    created_by: str
    created_at: dt.datetime
    updated_at: dt.datetime
    started_at: dt.datetime | None = None
    traffic: tuple[Share, ...] = ()
    """Revisions that are reached beside the newest one, or in its place."""
    restart: int = 0
    """The id of the rolling restart in progress."""
    restart_failure: str = ""
    """Why the last one failed."""
    issued: int = 0
    """When the token of its pods was issued, in microseconds: at its creation or its last successful restart."""
    revoked_before: int = 0
    """Earlier tokens are invalid. It follows `issued` once the replicas that have one have ended."""

    @property
    def credential(self) -> int:
        """The time of issue of the token for new pods."""
        return max(self.issued, self.restart)

    def accepts(self, credential: str) -> bool:
        """Whether a token with this `Revision.credential` has not been revoked."""
        return int(credential or 0) >= self.revoked_before

    @property
    def status(self) -> int:
        return self.conditions[-1].status if self.conditions else 0


class RevisionRecord(msgspec.Struct, frozen=True, kw_only=True):
    number: int
    deployment_id: str
    spec: bytes
    meta: bytes
    reason: str
    created_by: str
    created_at: dt.datetime


_decode = msgspec.msgpack.Decoder(list[Condition]).decode


def _stored_meta(record: AppRecord) -> bytes:
    meta = Meta.FromString(record.meta)
    meta.labels.pop(_RESTART, None)
    meta.labels[_TOKENS] = f"{record.issued} {record.revoked_before}"
    if record.restart or record.restart_failure:
        meta.labels[_RESTART] = f"{record.restart} {record.restart_failure}"
    return bytes(meta.SerializeToString(deterministic=True))


def _split_meta(stored: bytes) -> tuple[bytes, str, int, int, int]:
    """Without our labels; then `restart_failure`, `restart`, `issued` and `revoked_before`."""
    meta = Meta.FromString(stored)
    id, _, failure = meta.labels.pop(_RESTART, "").partition(" ")
    numbers = (id, *meta.labels.pop(_TOKENS, "").partition(" ")[::2])
    restart, issued, revoked_before = (int(text) if text.isdecimal() else 0 for text in numbers)
    return meta.SerializeToString(deterministic=True), failure, restart, issued, revoked_before


def _record(row: Sequence[Any]) -> AppRecord:
    meta, restart_failure, restart, issued, revoked_before = _split_meta(bytes(row[10]))
    return AppRecord(
        id=AppId(*row[:4]),
        label=row[4],
        running=bool(row[5]),
        deleting=bool(row[6]),
        revision=row[7],
        deployment_id=row[8],
        spec=bytes(row[9]),
        meta=meta,
        conditions=_decode(bytes(row[11])),
        created_by=row[12],
        created_at=from_micros(row[13]),
        updated_at=from_micros(row[14]),
        started_at=optional_time(row[15]),
        traffic=without_unusable_tags(msgspec.json.decode(row[16], type=tuple[Share, ...]), row[4]),
        restart=restart,
        restart_failure=restart_failure,
        issued=issued,
        revoked_before=revoked_before,
    )


def find(c: Connection, app: AppId) -> AppRecord | None:
    """Also one that is being deleted."""
    rows = c.query(f"SELECT {_COLUMNS} FROM apps WHERE {ONE}", key(app))
    return _record(rows[0]) if rows else None


def put(c: Connection, record: AppRecord) -> None:
    """Write the record as it is, and tell of it."""
    c.execute(f"DELETE FROM apps WHERE {ONE}", key(record.id))
    c.execute(
        f"INSERT INTO apps ({_COLUMNS}, status) VALUES ({', '.join('?' * 18)})",
        (
            *key(record.id),
            record.label,
            int(record.running),
            int(record.deleting),
            record.revision,
            record.deployment_id,
            record.spec,
            _stored_meta(record),
            msgspec.msgpack.encode(record.conditions),
            record.created_by,
            to_micros(record.created_at),
            to_micros(record.updated_at),
            optional_micros(record.started_at),
            msgspec.json.encode(record.traffic).decode(),
            record.status,
        ),
    )
    c.notify(TOPIC, key(record.id))


def remove(c: Connection, app: AppId) -> None:
    """Its record, revisions and keys. Its addresses stay claimed: see `addresses.release`."""
    for table in ("apps", "app_revisions", "app_keys"):
        c.execute(f"DELETE FROM {table} WHERE {ONE}", key(app))
    c.notify(TOPIC, key(app))


def add_revision(c: Connection, record: AppRecord, reason: str, by: str) -> None:
    """Write down what the newest revision of `record` is made of, and forget the oldest ones."""
    c.execute(
        "INSERT INTO app_revisions (org, project, domain, name, revision, deployment_id, spec, meta, reason, "
        f"created_by, created_at) VALUES ({', '.join('?' * 11)})",
        (
            *key(record.id),
            record.revision,
            record.deployment_id,
            record.spec,
            record.meta,
            reason,
            by,
            to_micros(record.updated_at),
        ),
    )
    used = [0, *(share.revision for share in record.traffic)]
    c.execute(
        f"DELETE FROM app_revisions WHERE {ONE} AND revision <= ? AND revision NOT IN ({', '.join('?' * len(used))})",
        (*key(record.id), record.revision - MAX_REVISIONS, *used),
    )


def revisions(c: Connection, app: AppId) -> list[RevisionRecord]:
    """Those that are kept, the newest first."""
    rows = c.query(
        "SELECT revision, deployment_id, spec, meta, reason, created_by, created_at FROM app_revisions "
        f"WHERE {ONE} ORDER BY revision DESC",
        key(app),
    )
    return [
        RevisionRecord(
            number=row[0],
            deployment_id=row[1],
            spec=bytes(row[2]),
            meta=bytes(row[3]),
            reason=row[4],
            created_by=row[5],
            created_at=from_micros(row[6]),
        )
        for row in rows
    ]


def select(c: Connection, where: str, params: Sequence[Any], tail: str = "") -> list[AppRecord]:
    """Records by a condition on the table's columns; `tail` orders and limits."""
    return [_record(row) for row in c.query(f"SELECT {_COLUMNS} FROM apps WHERE {where} {tail}", params)]


def read_page(
    c: Connection, page: Page, where: str, params: Sequence[Any], keep: Callable[[AppRecord], bool] | None = None
) -> tuple[list[AppRecord], str]:
    """Records, and the next token."""
    rows, token = page.read(c, _COLUMNS, "apps", where, params, (lambda row: keep(_record(row))) if keep else None)
    return [_record(row) for row in rows], token


def count(c: Connection, where: str, params: Sequence[Any]) -> int:
    return int(c.query(f"SELECT COUNT(*) FROM apps WHERE {where}", params)[0][0])


async def everything(db: Database) -> list[AppRecord]:
    """All there are, those being deleted too."""
    return await db.read(lambda c: select(c, "1 = 1", (), "ORDER BY org, project, domain, name"))
