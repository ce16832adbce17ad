"""Prints the plan of a recovery that a script, a notebook or `flyte run` starts with a label."""

from __future__ import annotations

import functools
from collections.abc import Awaitable, Callable
from typing import Any

from flyte.syncify import syncify
from flyteidl2.common.identifier_pb2 import ActionIdentifier, RunIdentifier

from ..needs import replace
from ..recovery_keys import LABEL_RECOVER_FROM, LABEL_RERUN, LABEL_REUSE, LABEL_REUSE_UNCHANGED
from ..remote.routes import ActionRoutes
from ..text.printing import echo
from ..text.terminal_text import safe
from .following.reuse import Plan, fetch_plan, plan_lines
from .following.tree import ROOT
from .launcher import in_thread
from .notebooks import is_notebook

_OPTIONS_AS_LABELS = (
    f"  Here, options are labels: {LABEL_REUSE}=TASK,TASK, {LABEL_RERUN}=TASK,TASK and {LABEL_REUSE_UNCHANGED}=true"
)

shown_plans: dict[str, Plan] = {}
"""The last one, by the name of its run."""


@functools.cache
def install(create_run: str) -> None:
    """`create_run` names the SDK's method."""
    replace(create_run, _with_plan)


def _with_plan(create: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
    @functools.wraps(create)
    async def create_run(client: Any, request: Any, **options: Any) -> Any:
        plan = None
        if LABEL_RECOVER_FROM in request.run_spec.labels.values:
            plan = await in_thread(_show_plan, request)
        response = await create(client, request, **options)
        if plan:
            shown_plans.clear()
            shown_plans[response.run.action.id.run.name] = plan
        return response

    return create_run


def _show_plan(request: Any) -> Plan | None:
    """A run does not depend on its plan. Without one, the request is sent anyway, and reports any error."""
    run, project = request.run_id, request.project_id
    source = RunIdentifier(
        org=run.org or project.organization,
        project=run.project or project.name,
        domain=run.domain or project.domain,
        name=request.run_spec.labels.values[LABEL_RECOVER_FROM],
    )
    routes = ActionRoutes(ActionIdentifier(run=source, name=ROOT))
    try:
        syncify(routes.details)()
        if not routes.is_wingbeat:
            return None
        plan = fetch_plan(syncify(routes.post), request)
    except Exception as error:
        echo(safe(f"Warning: there is no plan for this recovery: {error}"), err=True)
        return None
    lines = list(plan_lines(plan))
    if any("--re" in line for line in lines):
        lines.append(_OPTIONS_AS_LABELS)
    echo("\n".join(lines), err=not is_notebook())
    return plan
