"""Writes the results table: a row for each finished call that ran, with a cell for each of its scalar values.

The table quotes a run's data, so its rows are deleted with that data."""

from __future__ import annotations

import enum
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.structs import astuple

from wingbeat.database import rows
from wingbeat.database.protocol import Connection
from wingbeat.database.times import to_micros
from wingbeat.resources import ActionId, ActionPhase, ActionRecord, ActionType, CacheStatus, RunId

ROWS_PER_DELETE = 250
_RUN = "org = ? AND project = ? AND domain = ? AND run = ?"
TASK = "org = ? AND project = ? AND domain = ? AND task = ?"
_PENDING = (
    f"in_results = 0 AND ended_at IS NOT NULL AND action_type = {int(ActionType.TASK)} "
    f"AND phase <> {int(ActionPhase.RECOVERED)} AND cache_status <> {int(CacheStatus.HIT)}"
)
"""The condition of the index `actions_not_in_results`."""
_PENDING_OF_TASK = f"{_PENDING} AND org = ? AND project = ? AND domain = ? AND task_name = ?"

TaskKey = tuple[str, str, str, str]
"""The organization, project and domain of the runs, and the task's name."""


class Kind(enum.IntEnum):
    """In the order in which a column of mixed values is sorted, in both directions. The numbers are stored."""

    NUMBER = 0
    BOOLEAN = 1
    TIME = 2
    DURATION = 3
    TEXT = 4
    NONE = 5
    """None and NaN, which have no order."""


class Cell(NamedTuple):
    """`text` is exact. `number` orders the values of one kind: times and durations are in seconds, and text has 0."""

    kind: Kind
    number: float
    text: str


def pending_calls(c: Connection, task: TaskKey | None, limit: int) -> list[ActionRecord]:
    """Finished calls that have no row yet: those of one task, newest first, or any."""
    where, params = (_PENDING_OF_TASK, task) if task else (_PENDING, ())
    order = "org DESC, project DESC, domain DESC, task_name DESC, ended_at DESC"
    found = c.query(f"SELECT {rows.COLUMNS} FROM actions WHERE {where} ORDER BY {order} LIMIT ?", (*params, limit))
    return [rows.to_record(row) for row in found]


def count_pending(c: Connection, task: TaskKey) -> int:
    return int(c.query(f"SELECT COUNT(*) FROM actions WHERE {_PENDING_OF_TASK}", task)[0][0])


def task_names(c: Connection, scope: tuple[str, str, str]) -> list[str]:
    """Of the tasks that have a row, or will get one."""
    within = "org = ? AND project = ? AND domain = ?"
    sql = (
        f"SELECT task FROM result_columns WHERE {within} "
        f"UNION SELECT task_name FROM actions WHERE {_PENDING} AND {within} AND task_name IS NOT NULL"
    )
    return sorted(name for (name,) in c.query(sql, scope * 2))


def add_results(
    c: Connection, calls: Sequence[tuple[ActionRecord, Mapping[str, Cell]]], masks: Mapping[str, str]
) -> None:
    """`masks` has a digest for each project. A call that was added or pruned since its record was read gets no row."""
    result, last_column = _last_id(c, "results"), _last_id(c, "result_columns")
    columns: dict[tuple[str, ...], int] = {}
    new_results: list[tuple[Any, ...]] = []
    new_cells: list[tuple[Any, ...]] = []
    claim = f"UPDATE actions SET in_results = 1 WHERE {rows.KEY} AND created_at = ? AND in_results = 0"
    for record, cells in calls:
        action = astuple(record.id)
        if not c.execute(claim, (*action, to_micros(record.created_at))) or not cells or not record.task:
            continue
        result += 1
        new_results.append((result, *action, record.task.name, masks[record.id.project]))
        task = (*action[:3], record.task.name)
        for name, (kind, number, text) in cells.items():
            if (key := (*task, name)) not in columns:
                columns[key] = _column_id(c, key, last_column + 1)
                last_column = max(last_column, columns[key])
            new_cells.append((result, columns[key], int(kind), number, text))
    c.executemany(
        "INSERT INTO results (id, org, project, domain, run, name, task, mask) VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
        new_results,
    )
    c.executemany(
        "INSERT INTO result_cells (result_id, column_id, kind, number, text) VALUES (?, ?, ?, ?, ?)", new_cells
    )


def _last_id(c: Connection, table: str) -> int:
    return int(c.query(f"SELECT MAX(id) FROM {table}")[0][0] or 0)


def _column_id(c: Connection, key: tuple[str, ...], unused_id: int) -> int:
    if found := c.query(f"SELECT id FROM result_columns WHERE {TASK} AND name = ?", key):
        return int(found[0][0])
    sql = "INSERT INTO result_columns (id, org, project, domain, task, name) VALUES (?, ?, ?, ?, ?, ?)"
    c.execute(sql, (unused_id, *key))
    return unused_id


def drop_pending(c: Connection, run: RunId) -> None:
    """No call of the run gets a row from now on."""
    c.execute(f"UPDATE actions SET in_results = 1 WHERE {_RUN} AND in_results = 0", astuple(run))


def with_other_mask(c: Connection, task: TaskKey, mask: str) -> list[int]:
    """The ids of some of the task's rows that were not masked with `mask`. Two ranges of the index, and no scan."""
    sql = f"SELECT id FROM results WHERE {TASK} AND mask {{}} ? LIMIT {ROWS_PER_DELETE}"
    return [id for (id,) in c.query(sql.format("<"), (*task, mask)) or c.query(sql.format(">"), (*task, mask))]


def requeue_with_other_mask(c: Connection, task: TaskKey, mask: str) -> None:
    """Delete some of those rows, so that their calls are added again."""
    for id in (ids := with_other_mask(c, task, mask)):
        (action,) = c.query("SELECT org, project, domain, run, name FROM results WHERE id = ?", (id,))
        c.execute(f"UPDATE actions SET in_results = 0 WHERE {rows.KEY}", action)
    _delete(c, ids)


def requeue_all(c: Connection) -> None:
    """Delete every row, so that its call is added again."""
    calls = "SELECT org, project, domain, run, name FROM results"
    c.execute(f"UPDATE actions SET in_results = 0 WHERE (org, project, domain, run, name) IN ({calls})")
    for table in ("result_cells", "result_columns", "results"):
        c.execute(f"DELETE FROM {table}")


def has_results(c: Connection, run: RunId) -> bool:
    return bool(c.query(f"SELECT 1 FROM results WHERE {_RUN} LIMIT 1", astuple(run)))


def remove_results(c: Connection, target: RunId | ActionId) -> None:
    """Delete an action's row, or the next `ROWS_PER_DELETE` rows of a run."""
    where = rows.KEY if isinstance(target, ActionId) else _RUN
    found = c.query(f"SELECT id FROM results WHERE {where} LIMIT {ROWS_PER_DELETE}", astuple(target))
    _delete(c, [id for (id,) in found])


def _delete(c: Connection, ids: Sequence[int]) -> None:
    """The rows, and the columns that become empty."""
    if not ids:
        return
    among = f"IN ({', '.join('?' * len(ids))})"
    columns = c.query(f"SELECT DISTINCT column_id FROM result_cells WHERE result_id {among}", ids)
    c.execute(f"DELETE FROM result_cells WHERE result_id {among}", ids)
    c.execute(f"DELETE FROM results WHERE id {among}", ids)
    c.executemany(
        "DELETE FROM result_columns WHERE id = ? AND NOT EXISTS (SELECT 1 FROM result_cells WHERE column_id = ?)",
        [(column, column) for (column,) in columns],
    )
