"""Removing runs for good. What is to go is written down in the transaction that takes it from the readers' sight, so
that nothing is ever found half: a run whose data is being removed is known by `pending` alone."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from wingbeat.database.protocol import Connection
from wingbeat.database.records import TOPIC
from wingbeat.resources import TERMINAL_PHASES, RunId

PAUSES_TOPIC = "pauses"
"""The table `pauses` has changed."""
_RUN = "org = ? AND project = ? AND domain = ? AND run = ?"
_TERMINAL = ", ".join(str(int(phase)) for phase in sorted(TERMINAL_PHASES))


def _key(run: RunId) -> tuple[str, str, str, str]:
    return (run.org, run.project, run.domain, run.run)


def run_ends(c: Connection) -> dict[RunId, int | None]:
    """When the last action of each run ended, in microseconds; None for a run that goes on."""
    rows = c.query(
        f"SELECT org, project, domain, run, MIN(CASE WHEN phase IN ({_TERMINAL}) THEN 1 ELSE 0 END), "
        "MAX(COALESCE(ended_at, updated_at, created_at)) FROM actions GROUP BY org, project, domain, run"
    )
    return {RunId(*row[:4]): row[5] if row[4] else None for row in rows}


def has_records(c: Connection, run: RunId) -> bool:
    return bool(c.query(f"SELECT 1 FROM actions WHERE {_RUN} LIMIT 1", _key(run)))


def remove_run(c: Connection, run: RunId, folders: Sequence[str], *, records: bool) -> bool:
    """Write down that the data in `folders` goes; with `records` the run is forgotten at once. False, and nothing is
    done, when the run goes on or the engine has actions of it."""
    key = _key(run)
    if c.query(f"SELECT 1 FROM actions WHERE {_RUN} AND phase NOT IN ({_TERMINAL}) LIMIT 1", key):
        return False
    if records:
        if c.query(f"SELECT 1 FROM taskactions WHERE {_RUN} LIMIT 1", key):
            return False
        names = c.query(f"SELECT name, spec_digest FROM actions WHERE {_RUN}", key)
        for table in ("notifications", "run_facts", "attempt_samples", "action_labels", "attempts", "actions"):
            c.execute(f"DELETE FROM {table} WHERE {_RUN}", key)
        c.next_revision()
        for name, _ in names:
            c.memo.drop((TOPIC, run.action(name)))
    if c.execute(f"DELETE FROM pauses WHERE {_RUN}", key):  # It must not hold a later run of this name.
        c.notify(PAUSES_TOPIC, "")
    c.execute(f"DELETE FROM input_summaries WHERE {_RUN}", key)  # They quote the data.
    c.execute(f"DELETE FROM removals WHERE {_RUN}", key)
    c.execute(
        "INSERT INTO removals (org, project, domain, run, folders) VALUES (?, ?, ?, ?, ?)",
        (*key, msgspec.json.encode(folders).decode()),
    )
    return True


def pending(c: Connection, run: RunId | None = None) -> dict[RunId, list[str]]:
    """What was written down and not done yet: of one run, or all."""
    where, params = (f"WHERE {_RUN}", _key(run)) if run else ("", ())
    rows = c.query(f"SELECT org, project, domain, run, folders FROM removals {where}", params)
    return {RunId(*row[:4]): msgspec.json.decode(row[4], type=list[str]) for row in rows}


def removed(c: Connection, run: RunId) -> None:
    """All of it is gone; its name is free."""
    c.execute(f"DELETE FROM removals WHERE {_RUN}", _key(run))


def remove_unused_blobs(c: Connection) -> int:
    """Specifications that no run and no task has any more."""
    gone = c.query(
        "DELETE FROM blobs WHERE digest NOT IN (SELECT spec_digest FROM actions) "
        "AND digest NOT IN (SELECT template_digest FROM taskactions) "
        "AND digest NOT IN (SELECT spec_digest FROM tasks) RETURNING digest"
    )
    if gone:
        c.next_revision()
    for (digest,) in gone:
        c.memo.drop(digest)
    return len(gone)
