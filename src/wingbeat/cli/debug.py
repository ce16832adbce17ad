"""`wingbeat debug`: repeats a failed call, and opens `pdb` where it raises."""

from __future__ import annotations

import secrets
from typing import Any

import click

from wingbeat.cli.errors import EXIT_USAGE, CliError
from wingbeat.cli.following import ending
from wingbeat.cli.following.connection import Connection, Run, run_options
from wingbeat.cli.following.debugger import has_terminal
from wingbeat.cli.following.session import Session
from wingbeat.cli.server import Json, NotFound
from wingbeat.cli.terminal import echo
from wingbeat.common.text import safe
from wingbeat.resources import ROOT_ACTION
from wingbeat.resources.taskaction import ANNOTATION_POST_MORTEM


@click.command()
@click.argument("name", metavar="RUN")
@click.argument("action", required=False)
@run_options
def debug(name: str, action: str | None, **values: Any) -> None:
    """Open pdb at the line where a run failed.

    The call that failed first, or ACTION, runs again as a new run, with the same code, inputs and secrets. The debugger
    opens when it raises an exception."""
    run = Run(Connection(values), name)
    try:
        outcome = run.get("outcome")
    except NotFound:
        raise run.missing() from None
    failure = ending.debuggable(outcome) or next(iter(outcome["failures"]), None)  # A shared pod stores no traceback.
    if not (action := action or (failure and failure["action"])):
        message = f"no task of run {name} has failed"
        raise CliError(message, run.selection.command("wingbeat", "why", name))
    if not has_terminal():
        raise CliError("the debugger needs a terminal", run.selection.command("wingbeat", "why", name), EXIT_USAGE)
    session = Session(as_json=False)
    with session.detachable():
        post_mortem(session, run, action)


def post_mortem(session: Session, run: Run, action: str) -> None:
    """Raises CliError."""
    again = _repeat(run, action)
    outcome = session.follow(again)
    if not session.has_debugged:
        details = [line for paragraph in ending.details(again, {**outcome, "arguments": []}) for line in paragraph]
        note = "The call did not raise an exception this time, so there is nothing to debug."
        echo("\n".join(["", ending.headline(again, outcome), *details, note]))


def _repeat(run: Run, action: str) -> Run:
    """A root task is recovered, so that its finished calls do not run again."""
    scope = {"project": run.project, "domain": run.domain}
    id = {**scope, "name": run.name}

    def call(method: str, **request: Json) -> Json:
        return run.connection.server.post(f"/flyteidl2.workflow.RunService/{method}", request)

    details = call("GetActionDetails", actionId={"run": id, "name": action})["details"]
    if "task" not in details:  # A trace runs in its task.
        return _repeat(run, details["metadata"]["parent"])
    metadata = details["task"]["taskTemplate"].get("metadata", {})
    for limit in ("retries", "timeout", "timeouts"):
        metadata.pop(limit, None)
    name = f"debug-{secrets.token_hex(6)}"
    spec = call("GetRunDetails", runId=id)["details"].get("runSpec", {})
    for setting in ("recover", "notificationRules", "notificationRuleName"):
        spec.pop(setting, None)
    relation = "RELATION_TYPE_RECOVER" if action == ROOT_ACTION else "RELATION_TYPE_RERUN"
    spec["relation"] = {"relatedTo": details["id"]["run"], "relationType": relation}
    spec.setdefault("annotations", {}).setdefault("values", {})[ANNOTATION_POST_MORTEM] = name
    inputs = call("GetActionData", actionId=details["id"]).get("inputs", {})
    echo(safe(f"Repeating {run.name}/{action} until it fails."))
    call("CreateRun", runId={**scope, "name": name}, taskSpec=details["task"], inputs=inputs, runSpec=spec)
    return Run(run.connection, name, run.project, run.domain)
