"""Finds the run and the action that a URL names."""

from __future__ import annotations

from wingbeat.database import RecordNotFound, RecordQuery
from wingbeat.resources import ROOT_ACTION, ActionId, ActionRecord, RunId
from wingbeat.server.pages.markup import join, tag
from wingbeat.server.pages.responses import Problem, Request
from wingbeat.server.pages.site import Site, runs_path


async def root_record(site: Site, run: RunId) -> ActionRecord:
    """The first action of the run. Raises Problem where there is no such run."""
    query_ = RecordQuery(org=run.org, project=run.project, domain=run.domain, run=run.run, parent="", limit=1)
    found = await site.records.list(query_)
    if not found:
        raise Problem(
            404,
            f"Run {run.run} not found",
            join(
                f"Project {run.project}, domain {run.domain} has no run of this name; it may have been deleted. See ",
                tag("a", "the list of runs", href=runs_path(run.domain, run.project)),
                ", or ",
                tag("code", "flyte get run"),
                ".",
            ),
        )
    return found[0]


async def record_of(site: Site, id: ActionId) -> ActionRecord:
    """Raises Problem where there is no such action."""
    try:
        return await site.records.get(id)
    except RecordNotFound:
        raise Problem(404, f"Action {id.action} not found", f"Run {id.run} has no action of this name.") from None


def chosen_action(request: Request, run: RunId) -> ActionId:
    """The action that a part of the page is asked for."""
    return run.action(request.query.get("i") or ROOT_ACTION)
