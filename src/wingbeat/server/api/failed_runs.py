"""The failed runs of the overview, grouped by project, domain, task and error. Pages reach every one of them."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from typing import Any, TypedDict

from wingbeat.control.deployments.rerun_times import is_for_another_time
from wingbeat.database import Connection
from wingbeat.database.paging import Page, SortKey
from wingbeat.database.times import from_micros
from wingbeat.server.api.failures import Failure, Failures, by_error
from wingbeat.server.api.follow_ups import later_runs
from wingbeat.server.api.query import OverviewQuery

GROUPS_PER_PAGE = 20
RUNS_PER_PAGE = 50
EXAMPLES = 3


class FailedRun(TypedDict):
    run: str
    message: str
    created: dt.datetime


class FailedRuns(TypedDict):
    """`runs` are the newest of `count`, or a page of them if the query names this group's `key`."""

    key: str
    project: str
    domain: str
    task: str
    code: str
    count: int
    runs: list[FailedRun]


class FailedRunPage(TypedDict):
    """The largest group comes first. `total` counts the runs of all groups. `token` is empty on the last page."""

    groups: list[FailedRuns]
    total: int
    token: str


def failed_runs(
    c: Connection, failures: Failures, condition: str, params: Sequence[Any], query: OverviewQuery
) -> FailedRunPage:
    """Of the runs that meet the SQL condition. A recovery that has failed too takes the place of the earlier run."""
    found = failures.newest_first(c, condition, params)
    if query.unrecovered:
        oldest = {(each.id.org, each.id.project, each.id.domain): each.created for each in found}
        later = (each for scope, since in oldest.items() for each in later_runs(c, scope, since=since))
        handled = {each.follows for each in later if each.phase != "aborted" and not is_for_another_time(each.spec)}
        found = [each for each in found if each.id.run_id not in handled]
    groups = by_error(found, apart=lambda each: f"{each.id.project}/{each.id.domain}/{each.task} ")
    if query.group:
        members = groups.get(query.group, [])
        page = Page([SortKey("age", int), SortKey("run")], RUNS_PER_PAGE, query.token)
        shown, token = page.select(members, lambda each: (-each.created, each.id.run))
        listed = [_group(query.group, members, shown)] if members else []
    else:
        page = Page([SortKey("size", int), SortKey("age", int), SortKey("key")], GROUPS_PER_PAGE, query.token)
        keys, token = page.select(groups, lambda key: (-len(groups[key]), -groups[key][0].created, key))
        listed = [_group(key, groups[key], groups[key][:EXAMPLES]) for key in keys]
    return {"groups": listed, "total": len(found), "token": token}


def _group(key: str, members: list[Failure], shown: list[Failure]) -> FailedRuns:
    newest = members[0]
    return FailedRuns(
        key=key,
        project=newest.id.project,
        domain=newest.id.domain,
        task=newest.task,
        code=newest.error.code,
        count=len(members),
        runs=[FailedRun(run=x.id.run, message=x.error.message, created=from_micros(x.created)) for x in shown],
    )
