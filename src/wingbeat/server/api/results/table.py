"""Reads a page of a task's results. Without a filter, its cost does not depend on the number of calls."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from typing import Any, Literal, TypedDict, cast

from wingbeat.concurrency.pacing import batches
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.database import Connection
from wingbeat.database.paging import Page, SortKey
from wingbeat.database.results import TASK, Kind, TaskKey, count_pending, task_names
from wingbeat.sdk.runtime.secret_values import MASK
from wingbeat.server.api.query import ResultsQuery
from wingbeat.server.api.results.cells import INPUT, OUTPUT
from wingbeat.server.api.results.filters import parse_conditions

STARTED = "started"
"""Every row has this column."""
FACTS = ("run", "phase", STARTED, "duration", "commit", "edit", "omitted")
MAX_COLUMNS = 300
_NAMED_IN_ERRORS = 30
_IDS_PER_READ = 500
_ORDER = (("s.number", float), ("s.text", str), ("s.result_id", int))
_ABSENT = -1
"""The id of a column of FACTS that no row has."""

KindName = Literal["number", "boolean", "time", "duration", "text", "none"]
_KIND_NAMES = {int(kind): cast(KindName, kind.name.lower()) for kind in Kind}


class ResultCell(TypedDict):
    """`text` is exact. `number` is for plots: seconds for a time or a duration, and null if it is not finite."""

    kind: KindName
    text: str
    number: float | None


class ResultColumn(TypedDict):
    """`key` starts with `input.` or `output.`, or names a fact about the call. A column is `constant` if all calls of
    the task that have it agree, and no call of this page lacks it. Masked values may differ."""

    key: str
    constant: bool


class ResultRow(TypedDict):
    """`cells` has an item for each column, which is null if the call has no such value."""

    run: str
    action: str
    cells: list[ResultCell | None]


class ResultPage(TypedDict):
    """`columns` are those of these rows, less `more_columns`. `sort` is the key of the sorted column, and `token`
    requests the next page. The table still lacks `unread` calls; each request adds some of them.
    If the task has no finished call, `other_tasks` names those that have."""

    task: str
    columns: list[ResultColumn]
    more_columns: int
    rows: list[ResultRow]
    sort: str
    token: str
    unread: int
    other_tasks: list[str]


def find_task(c: Connection, query: ResultsQuery) -> TaskKey:
    """The name of a function is enough if only one environment has it. Raises InvalidRequest."""
    names = [] if "." in query.task else task_names(c, query.scope)
    matching = [name for name in names if name.endswith(f".{query.task}") and query.task not in names]
    if len(matching) > 1:
        raise InvalidRequest(f"several tasks are called {query.task!r}; name one of {_some(matching)}")
    return (*query.scope, matching[0] if matching else query.task)


def result_page(c: Connection, task: TaskKey, query: ResultsQuery) -> ResultPage:
    """Raises InvalidRequest and BadQuery."""
    conditions = parse_conditions(query.where)
    page = ResultPage(
        task=task[3],
        columns=[],
        more_columns=0,
        rows=[],
        sort=STARTED,
        token="",
        unread=count_pending(c, task),
        other_tasks=[],
    )
    _, started = _column(c, task, STARTED)
    if started == _ABSENT:
        return page if page["unread"] else page | {"other_tasks": task_names(c, query.scope)[:_NAMED_IN_ERRORS]}
    page["sort"], sorted_id = _column(c, task, query.sort or STARTED)
    named, filters, params = {sorted_id}, ["1 = 1"], []
    for condition in conditions:
        _, column = _column(c, task, condition.column)
        condition.check(_kinds(c, column))
        sql, values = condition.sql(column, "s.result_id")
        named.add(column)
        filters.append(sql)
        params += values
    ids, page["token"] = _sorted_ids(c, query, sorted_id, started, " AND ".join(filters), params)
    plotted = [_column(c, task, name)[1] for name in (query.x, query.y) if name]
    _fill(c, page, ids, named, plotted)
    return page


def _column(c: Connection, task: TaskKey, name: str) -> tuple[str, int]:
    """The key and id of the column that has this key, or else is the only one that ends with it."""
    by_key = f"SELECT name, id FROM result_columns WHERE {TASK} AND name"
    found = c.query(f"{by_key} = ?", (*task, name))
    if not found and name in FACTS:
        return name, _ABSENT
    found = found or c.query(f"{by_key} IN (?, ?) ORDER BY id", (*task, INPUT + name, OUTPUT + name))
    if not found:
        known = c.query(f"SELECT name, id FROM result_columns WHERE {TASK} ORDER BY id", task)
        ending = f".{name}".replace('"', "")
        if not (found := [row for row in known if f".{row[0]}".replace('"', "").endswith(ending)]):
            raise InvalidRequest(
                f"the results of {task[3]} have no column {name[:100]!r}; they have {_some([key for key, _ in known])}"
            )
    if len(found) > 1:
        raise InvalidRequest(f"several columns are called {name!r}; name one of {_some([key for key, _ in found])}")
    return found[0][0], found[0][1]


def _kinds(c: Connection, column: int) -> list[Kind]:
    sql = "SELECT 1 FROM result_cells WHERE column_id = ? AND kind = ? LIMIT 1"
    return [kind for kind in Kind if c.query(sql, (column, int(kind)))]


def _some(names: Sequence[str]) -> str:
    more = f" and {len(names) - _NAMED_IN_ERRORS:,} more" if len(names) > _NAMED_IN_ERRORS else ""
    return ", ".join(names[:_NAMED_IN_ERRORS]) + more


def _sorted_ids(
    c: Connection, query: ResultsQuery, column: int, started: int, where: str, params: Sequence[Any]
) -> tuple[list[int], str]:
    """Each kind of value is a range of the index. Rows without a value come last, newest first, in both directions:
    the best loss is neither NaN nor that of a failed call. A token is a kind's digit and a position in its range."""
    first, position = query.token[:1] or "0", query.token[1:]
    if first not in [str(int(kind)) for kind in Kind]:
        raise InvalidRequest(f"invalid page token {query.token[:60]!r}; start again without a token")
    descending = query.order == "desc" if query.order else not query.sort
    ids: list[int] = []
    for kind in list(Kind)[int(first) :]:
        in_range, bounds = "s.column_id = ? AND s.kind = ?", [column, int(kind)]
        if kind is Kind.NONE:
            in_range += (
                " AND NOT EXISTS (SELECT 1 FROM result_cells AS v WHERE v.result_id = s.result_id "
                f"AND v.column_id = ? AND v.kind <> {int(Kind.NONE)})"
            )
            bounds, descending = [started, int(Kind.TIME), column], True
        keys = [SortKey(name, type, descending) for name, type in _ORDER]
        room = query.limit - len(ids)
        page = Page(keys, max(room, 1), position)
        found, position = page.read(
            c, "s.result_id", "result_cells AS s", f"{in_range} AND {where}", [*bounds, *params]
        )
        if found and not room:
            return ids, str(int(kind))
        ids += [id for (id,) in found]
        if position:
            return ids, f"{int(kind)}{position}"
    return ids, ""


def _fill(c: Connection, page: ResultPage, ids: list[int], named: set[int], plotted: list[int]) -> None:
    """With only the `plotted` columns, if there are any. Otherwise, those that the request `named` are always there."""
    only = f" AND column_id IN ({', '.join(map(str, plotted))})" if plotted else ""
    cells: dict[int, dict[int, ResultCell]] = {id: {} for id in ids}
    select = "SELECT result_id, column_id, kind, number, text FROM result_cells WHERE result_id IN ({})"
    for result, column, kind, number, text in _among(c, select + only, ids):
        has_number = kind < Kind.TEXT and math.isfinite(number)
        cells[result][column] = {"kind": _KIND_NAMES[kind], "text": text, "number": number if has_number else None}
    counts = Counter(column for row in cells.values() for column in row)
    shown = plotted or sorted({*named, *(column for column, _ in counts.most_common(MAX_COLUMNS))} - {_ABSENT})
    page["more_columns"] = len(counts.keys() - shown)
    keys = dict(_among(c, "SELECT id, name FROM result_columns WHERE id IN ({})", shown))
    if not plotted:
        shown.sort(key=lambda column: _place(keys[column]))
    for column in shown:
        is_constant = counts[column] == len(ids) and _has_one_value(c, column)
        page["columns"].append({"key": keys.get(column, ""), "constant": is_constant})
    calls = {id: call for id, *call in _among(c, "SELECT id, run, name FROM results WHERE id IN ({})", ids)}
    for id in ids:
        run, action = calls[id]
        page["rows"].append({"run": run, "action": action, "cells": [cells[id].get(column) for column in shown]})


def _place(key: str) -> int:
    """Facts, then inputs, then outputs."""
    return FACTS.index(key) if key in FACTS else len(FACTS) + key.startswith(OUTPUT)


def _among(c: Connection, sql: str, ids: Sequence[int]) -> list[tuple[Any, ...]]:
    return [
        row for some in batches(ids, _IDS_PER_READ) for row in c.query(sql.format(", ".join("?" * len(some))), some)
    ]


def _has_one_value(c: Connection, column: int) -> bool:
    end = "SELECT kind, text FROM result_cells WHERE column_id = ? ORDER BY kind {0}, number {0}, text {0} LIMIT 1"
    lowest = c.query(end.format("ASC"), (column,))
    return lowest == c.query(end.format("DESC"), (column,)) and not any(MASK in text for _, text in lowest)
