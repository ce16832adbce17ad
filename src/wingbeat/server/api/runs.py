"""The list of runs, with the reason why each failed or waits, and the page of one run."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Awaitable, Callable, Mapping
from functools import cache, partial
from typing import Any, NotRequired, TypedDict

from flyteidl2.workflow.run_definition_pb2 import RunSource

from wingbeat.auth import ALL_PROJECTS, Role, caller
from wingbeat.control.data import images
from wingbeat.control.deployments.schedule_history import zone_name
from wingbeat.control.deployments.time_results import scheduled_time
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.database import Connection, Database, Filter, FilterFunction, RecordNotFound, RecordQuery, queries, rows
from wingbeat.database.paging import Page
from wingbeat.plugins.common.mask import NO_MASK, Mask
from wingbeat.resources import DEFAULT_ORG, ROOT_ACTION, ActionPhase, ActionRecord, RunId, TaskId
from wingbeat.server.api import words
from wingbeat.server.api.query import RunsQuery
from wingbeat.server.api.site import Pages, Problem, project_path
from wingbeat.server.web.markup import join, tag
from wingbeat.server.web.responses import Request, Response

_CODE, _MESSAGE = (f"json_extract(CAST(error AS TEXT), '$.{field}')" for field in ("code", "message"))
_ERROR_LINE = (
    f"CASE WHEN instr({_MESSAGE}, 'Traceback') = 1 THEN substr({_MESSAGE}, instr({_MESSAGE}, '\n' || {_CODE})) "
    f"ELSE substr({_MESSAGE}, 1, instr({_MESSAGE} || '\n', '\n')) END"
)
"""Like `words.error_line`, it leaves out the frames of a traceback, which name other tasks."""
_SEARCHED = " || ' ' || ".join(
    f"COALESCE({text}, '')"
    for text in ("run", "task_name", "created_by", "abort_reason", "wait_reason", _CODE, _ERROR_LINE)
)
MaskOf = Callable[[str], Awaitable[Mask]]


class Summary(TypedDict):
    """In the list of runs, `paused` says that one of its conditions waits for a signal, and `zone` is the trigger's, in
    which to show `scheduled`. With `details`, a run that succeeded has `failed_actions`, and a build its `image`."""

    project: str
    domain: str
    run: str
    action: str
    task: str
    phase: words.Phase
    created: dt.datetime
    scheduled: dt.datetime | None
    ended: dt.datetime | None
    user: str
    trigger: str
    note: str
    paused: NotRequired[bool]
    zone: NotRequired[str]
    failed_actions: NotRequired[int]
    image: NotRequired[str]


class RunPage(TypedDict):
    runs: list[Summary]
    more: bool
    token: str


async def runs(db: Database, query: RunsQuery, mask_of: MaskOf | None = None) -> RunPage:
    """A search finds only what `mask_of` leaves for the caller to read."""
    selection = RecordQuery(
        org=DEFAULT_ORG,
        project=query.project,
        projects=caller().projects,
        domain=query.domain,
        parent="",
        task=TaskId("", "", "", query.task, query.version),
        paused=query.phase == "paused",
        filters=_filters(query),
    )
    condition, params = queries.where(selection)
    if query.hide_builds:
        condition += " AND COALESCE(task_name, '') <> ?"
        params.append(images.TASK_NAME)
    if search := query.search.strip():
        matches, values = _matches(search)
        condition += f" AND ({matches})"
        params += values
    page = Page(queries.sort_keys(selection), query.limit, query.token, skip=query.start or 0)

    masks: dict[str, Mask] = {}
    if search and mask_of and not caller().may(Role.RUNNER, query.project or ALL_PROJECTS):
        projects = await db.read(lambda c: c.query(f"SELECT DISTINCT project FROM actions WHERE {condition}", params))
        masks = {project: await mask_of(project) for (project,) in projects}
    keep = partial(_is_visible_hit, search, masks) if any(masks.values()) else None
    searched = _SEARCHED if keep else "''"

    def read(c: Connection) -> RunPage:
        found, token = page.read(c, f"project, {searched}, {rows.COLUMNS}", "actions", condition, params, keep)
        records = (rows.to_record(row[2:]) for row in found)
        listed: list[Summary] = [{**summary(record), "paused": _needs_signal(c, record)} for record in records]
        zone = cache(partial(zone_name, c))
        for run in listed:
            if run["scheduled"]:
                run["zone"] = zone((DEFAULT_ORG, run["project"], run["domain"], run["task"], run["trigger"]))
        return {"runs": listed, "more": bool(token), "token": token}

    return await db.read(read)


def _matches(search: str) -> tuple[str, list[Any]]:
    """An SQL condition. A search such as `rate=5.0` may mean a label, or a part of an error."""
    # A note joins an error's code to one line of its message.
    parts = [queries.contains_in_any_case(_SEARCHED, part) for part in search.split(": ")]
    condition = " AND ".join(sql for sql, _ in parts)
    params = [value for _, values in parts for value in values]
    if label := re.fullmatch(r"([^\s=]*)=(.*)", search):
        has_label, values = queries.where(RecordQuery(labels=((label[1], label[2]),)))
        return f"{has_label} OR ({condition})", values + params
    return condition, params


def _is_visible_hit(search: str, masks: Mapping[str, Mask], row: tuple[Any, ...]) -> bool:
    project, text = row[:2]
    masked = masks.get(project, NO_MASK).text(text)
    if masked == text or all(part.casefold() in masked.casefold() for part in search.split(": ")):
        return True
    key, _, value = search.partition("=")
    return rows.to_record(row[2:]).labels.get(key) == value


def _needs_signal(c: Connection, root: ActionRecord) -> bool:
    sql = "SELECT 1 FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ? AND phase = ? LIMIT 1"
    run = (root.id.org, root.id.project, root.id.domain, root.id.run)
    return not root.phase.terminal and bool(c.query(sql, (*run, int(ActionPhase.PAUSED))))


def _filters(query: RunsQuery) -> tuple[Filter, ...]:
    filters = []
    if query.phase:
        if (phase := words.PHASE_BY_WORD.get(query.phase)) is None:
            raise InvalidRequest(f"unknown phase {query.phase!r}; available: {', '.join(words.PHASE_BY_WORD)}")
        if phase is not ActionPhase.PAUSED:  # Only a run's conditions are ever in this phase.
            filters.append(Filter("phase", FilterFunction.EQUAL, (int(phase),)))
    if query.trigger:
        filters.append(Filter("trigger_name", FilterFunction.EQUAL, (query.trigger,)))
    if query.hide_scheduled:
        filters.append(Filter("run_source", FilterFunction.NOT_EQUAL, (RunSource.RUN_SOURCE_SCHEDULE_TRIGGER,)))
    if query.hours:
        filters.append(Filter("created_at", FilterFunction.GREATER_THAN, (now() - dt.timedelta(hours=query.hours),)))
    return tuple(filters)


def summary(record: ActionRecord) -> Summary:
    error = ": ".join(filter(None, words.error_line(record.error))) if record.error else ""
    return {
        "project": record.id.project,
        "domain": record.id.domain,
        "run": record.id.run,
        "action": record.id.action,
        "task": record.task.name if record.task else record.name,
        "phase": words.phase_class(record.phase),
        "created": record.created_at,
        "scheduled": scheduled_time(record.source, record.run_spec),
        "ended": record.ended_at,
        "user": record.created_by,
        "trigger": record.trigger_name,
        "note": words.short(error or record.abort_reason or record.wait_reason, 300),
    }


async def run_page(pages: Pages, request: Request) -> Response:
    (org, project, domain), run = pages.scope(request), request.params["run"]
    if await pages.records.list(RecordQuery(org=org, project=project, domain=domain, run=run, parent="", limit=1)):
        return pages.console(request)
    reason = f"Project {project}, domain {domain} has no run of this name; it may have been deleted. See "
    link = tag("a", "the list of runs", href=project_path(domain, project, "runs"))
    raise Problem(404, f"Run {run} not found", join(reason, link, "."))


async def chosen_record(pages: Pages, request: Request) -> ActionRecord:
    """The action in the parameter `i`, or the root action. Raises Problem."""
    id = RunId(*pages.scope(request), request.params["run"]).action(request.query.get("i") or ROOT_ACTION)
    try:
        return await pages.records.get(id)
    except RecordNotFound:
        raise Problem(404, f"Action {id.action} not found", f"Run {id.run} has no action of this name.") from None
