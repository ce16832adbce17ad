"""The runs that recovered or repeated an earlier one. Only the later run's spec records that relation."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple, TypedDict

from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.task.run_pb2 import RunSpec
from flyteidl2.workflow.run_definition_pb2 import RunSource
from msgspec.structs import astuple

from wingbeat.database import Connection, Database, Records, rows
from wingbeat.database.paging import Page, SortKey
from wingbeat.database.times import to_micros
from wingbeat.resources import ROOT_ACTION, RunId
from wingbeat.server.api import words
from wingbeat.server.api.query import ActionQuery

MAX_SHOWN = 20
_RUNS_PER_READ = 1000
_UNSCHEDULED = (
    f"org = ? AND project = ? AND domain = ? AND parent = '' AND source <> {RunSource.RUN_SOURCE_SCHEDULE_TRIGGER}"
)
_RELATIONS = (RelationType.RELATION_TYPE_RECOVER, RelationType.RELATION_TYPE_RERUN)


class FollowUp(TypedDict):
    """Unless it `recovers` the earlier run, it is a rerun."""

    run: str
    phase: words.Phase
    recovers: bool


class LaterRun(NamedTuple):
    run: str
    phase: words.Phase
    spec: RunSpec
    follows: RunId


def later_runs(c: Connection, scope: tuple[str, str, str], *, since: int) -> Iterator[LaterRun]:
    """The recoveries and reruns of a project and domain that were created `since` a time, the oldest first."""
    _, project, domain = scope
    keys = [SortKey("created_at", int), SortKey("run")]
    token = ""
    while True:
        # Given two lower bounds, SQLite may start each page's scan at the earlier one.
        where = _UNSCHEDULED if token else f"{_UNSCHEDULED} AND created_at >= {since}"
        page = Page(keys, _RUNS_PER_READ, token)
        found, token = page.read(c, "run, task_name, phase, run_spec", "actions", where, scope)
        for run, task, phase, stored in found:
            spec = RunSpec.FromString(bytes(stored))
            kind, named = spec.relation.relation_type, spec.relation.related_to
            if kind not in _RELATIONS or (named.project or project, named.domain or domain) != (project, domain):
                continue
            earlier = RunId(*scope, named.name)
            if kind == RelationType.RELATION_TYPE_RECOVER or _has_root_task(c, earlier, task):
                yield LaterRun(run, words.phase_class(phase), spec, earlier)
        if not token:
            return


def _has_root_task(c: Connection, run: RunId, task: str | None) -> bool:
    """A rerun of one of a run's children is no rerun of the run."""
    return c.query(f"SELECT task_name FROM actions WHERE {rows.KEY}", astuple(run.action(ROOT_ACTION))) == [(task,)]


async def follow_ups_of(db: Database, query: ActionQuery) -> list[FollowUp]:
    """The newest last."""
    run = query.action_id.run_id
    root = await Records(db).get(run.action(ROOT_ACTION))

    def read(c: Connection) -> list[FollowUp]:
        later = later_runs(c, query.scope, since=to_micros(root.created_at))
        return [_follow_up(each) for each in later if each.follows == run][-MAX_SHOWN:]

    return await db.read(read)


def _follow_up(later: LaterRun) -> FollowUp:
    recovers = later.spec.relation.relation_type == RelationType.RELATION_TYPE_RECOVER
    return FollowUp(run=later.run, phase=later.phase, recovers=recovers)
