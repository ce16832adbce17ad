"""The list of runs, with a search across names and with the reason why each failed or waits."""

from __future__ import annotations

import datetime as dt
from typing import Any

from wingbeat.auth import caller
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.database import Connection, Database, Filter, FilterFunction, RecordQuery, queries, rows
from wingbeat.resources import DEFAULT_ORG, ActionPhase, ActionRecord, TaskId
from wingbeat.server.console.query import Query
from wingbeat.server.pages import words


async def runs(db: Database, query: Query) -> dict[str, Any]:
    """`search` is part of a run, task or user name, or a label as `key=value`."""
    key, is_label, value = query.search.strip().partition("=")
    selection = RecordQuery(
        org=DEFAULT_ORG,
        project=query.project,
        projects=caller().projects,
        domain=query.domain,
        parent="",
        task=TaskId("", "", "", query.task, query.version),
        labels=((key, value),) if is_label else (),
        paused=query.phase == "paused",
        filters=_filters(query),
    )
    condition, params = queries.where(selection)
    if key and not is_label:
        condition += " AND instr(lower(run || ' ' || COALESCE(task_name, '') || ' ' || created_by), lower(?)) > 0"
        params.append(key)
    sql = f"SELECT {rows.COLUMNS} FROM actions WHERE {condition} ORDER BY {queries.order(selection)} LIMIT ? OFFSET ?"

    def read(c: Connection) -> dict[str, Any]:
        found = c.query(sql, [*params, query.limit + 1, query.start or 0])
        records = map(rows.to_record, found[: query.limit])
        listed = [summary(record) | {"paused": _needs_signal(c, record)} for record in records]
        return {"runs": listed, "more": len(found) > query.limit}

    return await db.read(read)


def _needs_signal(c: Connection, root: ActionRecord) -> bool:
    sql = "SELECT 1 FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ? AND phase = ? LIMIT 1"
    run = (root.id.org, root.id.project, root.id.domain, root.id.run)
    return not root.phase.terminal and bool(c.query(sql, (*run, int(ActionPhase.PAUSED))))


def _filters(query: Query) -> tuple[Filter, ...]:
    filters = []
    if query.phase:
        if (phase := words.PHASE_BY_WORD.get(query.phase)) is None:
            raise InvalidRequest(f"unknown phase {query.phase!r}; available: {', '.join(words.PHASE_BY_WORD)}")
        if phase is not ActionPhase.PAUSED:  # Only a run's conditions are ever in this phase.
            filters.append(Filter("phase", FilterFunction.EQUAL, (int(phase),)))
    if query.trigger:
        filters.append(Filter("trigger_name", FilterFunction.EQUAL, (query.trigger,)))
    if query.hours:
        filters.append(Filter("created_at", FilterFunction.GREATER_THAN, (now() - dt.timedelta(hours=query.hours),)))
    return tuple(filters)


def summary(record: ActionRecord) -> dict[str, Any]:
    error = ": ".join(filter(None, words.error_line(record.error))) if record.error else ""
    return {
        "project": record.id.project,
        "domain": record.id.domain,
        "run": record.id.run,
        "action": record.id.action,
        "task": record.task.name if record.task else record.name,
        "phase": words.phase_class(record.phase),
        "created": record.created_at,
        "ended": record.ended_at,
        "user": record.created_by,
        "trigger": record.trigger_name,
        "note": words.short(error or record.abort_reason or record.wait_reason, 300),
    }
