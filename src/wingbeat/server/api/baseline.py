"""The run with which a run is compared, unless the user names another."""

from __future__ import annotations

from typing import TypedDict

from wingbeat.database import Connection, Database, Records
from wingbeat.database.times import to_micros
from wingbeat.resources import ROOT_ACTION, ActionPhase
from wingbeat.server.api.query import ActionQuery

_OF_TASK = "SELECT run FROM actions WHERE org = ? AND project = ? AND domain = ? AND parent = '' AND task_name = ?"
_EARLIER = "created_at <= ? AND (created_at < ? OR run < ?) ORDER BY created_at DESC, run DESC LIMIT 1"
_LATER = "created_at >= ? AND (created_at > ? OR run > ?) ORDER BY created_at, run LIMIT 1"
_CHOICES = (f"phase = {ActionPhase.SUCCEEDED:d} AND {_EARLIER}", _EARLIER, _LATER)


class Baseline(TypedDict):
    """`run` is the task's last earlier run that succeeded, else its previous run, else its next one, else empty."""

    task: str
    run: str


async def baseline(db: Database, query: ActionQuery) -> Baseline:
    root = await Records(db).get(query.action_id.run_id.action(ROOT_ACTION))
    task = root.task.name if root.task else ""
    created = to_micros(root.created_at)
    params = (*query.scope, task, created, created, query.run)

    def read(c: Connection) -> str:
        return next((run for choice in _CHOICES for (run,) in c.query(f"{_OF_TASK} AND {choice}", params)), "")

    return {"task": task, "run": await db.read(read)}
