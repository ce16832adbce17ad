"""Removing runs for good. What is to go is written down in the transaction that takes it from the readers' sight, so
that nothing is ever found half: a run whose data is being removed is known by `pending` alone. A wide run loses its
root action in that transaction, and its other records in later ones, so that other writes do not wait for all."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from wingbeat.database.protocol import Connection
from wingbeat.database.records import TOPIC
from wingbeat.database.results import drop_pending
from wingbeat.resources import TERMINAL_PHASES, RunId

PAUSES_TOPIC = "pauses"
"""The table `pauses` has changed."""
RECORDS_AT_ONCE = 500
_BY_ACTION = ("input_summaries", "attempt_samples", "action_labels", "attempts", "actions")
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


def has_root(c: Connection, run: RunId) -> bool:
    return bool(c.query(f"SELECT 1 FROM actions WHERE {_RUN} AND parent = '' LIMIT 1", _key(run)))


def remove_run(c: Connection, run: RunId, folders: Sequence[str], *, records: bool, in_batches: bool = False) -> bool:
    """Write down that the data in `folders` goes; with `records` the run is forgotten at once. False, and nothing is
    done, when the run goes on or the engine has actions of it. `in_batches` may leave records for `remove_records`."""
    key = _key(run)
    if c.query(f"SELECT 1 FROM actions WHERE {_RUN} AND phase NOT IN ({_TERMINAL}) LIMIT 1", key):
        return False
    if records:
        if c.query(f"SELECT 1 FROM taskactions WHERE {_RUN} LIMIT 1", key):
            return False
        while not remove_records(c, run):
            if in_batches:
                for (root,) in c.query(f"SELECT name FROM actions WHERE {_RUN} AND parent = ''", key):
                    c.execute(f"DELETE FROM actions WHERE {_RUN} AND name = ?", (*key, root))
                    c.memo.drop((TOPIC, run.action(root)))
                break
    else:
        c.execute(f"DELETE FROM input_summaries WHERE {_RUN}", key)  # They quote the data.
        drop_pending(c, run)
    if c.execute(f"DELETE FROM pauses WHERE {_RUN}", key):  # It must not hold a later run of this name.
        c.notify(PAUSES_TOPIC, "")
    c.execute(f"DELETE FROM removals WHERE {_RUN}", key)
    c.execute(
        "INSERT INTO removals (org, project, domain, run, folders) VALUES (?, ?, ?, ?, ?)",
        (*key, msgspec.json.encode(folders).decode()),
    )
    return True


def remove_records(c: Connection, run: RunId) -> bool:
    """Delete the next batch of a run's records. Returns whether that was the last."""
    key = _key(run)
    rows = c.query(f"SELECT name FROM actions WHERE {_RUN} ORDER BY name LIMIT ?", (*key, RECORDS_AT_ONCE + 2))
    names = [name for (name,) in rows]
    # Two more stay, so that a record other than the root shows that the last batch is still due.
    last = len(names) < RECORDS_AT_ONCE + 2
    if last:
        _remove_secrets(c, run)
        for table in ("notifications", "run_facts", *_BY_ACTION):
            c.execute(f"DELETE FROM {table} WHERE {_RUN}", key)
    else:
        for table in _BY_ACTION:
            c.execute(f"DELETE FROM {table} WHERE {_RUN} AND name < ?", (*key, names[RECORDS_AT_ONCE]))
    c.next_revision()
    for name in names:
        c.memo.drop((TOPIC, run.action(name)))
    return last


def _remove_secrets(c: Connection, run: RunId) -> None:
    """A value that was kept for masking is deleted with the last run that used it."""
    if c.execute(f"DELETE FROM run_secrets WHERE {_RUN}", _key(run)):
        c.execute(
            "DELETE FROM secret_values WHERE project = ? AND NOT EXISTS (SELECT 1 FROM run_secrets AS used "
            "WHERE used.project = secret_values.project AND used.digest = secret_values.digest)",
            (run.project,),
        )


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
        "SELECT digest FROM blobs WHERE digest NOT IN (SELECT spec_digest FROM actions) "
        "AND digest NOT IN (SELECT template_digest FROM taskactions) "
        "AND digest NOT IN (SELECT spec_digest FROM tasks)"
    )
    if gone:
        c.executemany("DELETE FROM blobs WHERE digest = ?", gone)
        c.next_revision()
    for (digest,) in gone:
        c.memo.drop(digest)
    return len(gone)
