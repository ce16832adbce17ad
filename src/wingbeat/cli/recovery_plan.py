"""Gets and prints the plan of a recovery, before `wingbeat run` creates its run."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import msgspec

from wingbeat.cli.errors import CliError
from wingbeat.cli.following.connection import Connection
from wingbeat.cli.outside_files import outside_files
from wingbeat.cli.recovery import SHOWN, names_of_calls
from wingbeat.cli.terminal import echo, style
from wingbeat.resources.reuse import ANNOTATION_PLAN, Calls, PlannedCalls, RecoveryPlan
from wingbeat.text import safe

if TYPE_CHECKING:
    from wingbeat.sdk.launcher import Draft


class PlanPrinter:
    """Reviews the request of one recovery. With `dry_run`, it never lets the run be created.

    A run does not depend on its plan: if the server gives none, the request is sent anyway, and reports any error."""

    def __init__(self, connection: Connection, *, dry_run: bool) -> None:
        self._connection = connection
        self._dry_run = dry_run
        self.plan: RecoveryPlan | None = None
        self.problem = ""
        """Why there is no plan."""

    def __call__(self, draft: Draft) -> bool:
        """Whether to create the run."""
        try:
            self.plan = self._fetch(draft)
        except CliError as error:
            self.problem = error.message
        else:
            echo("\n".join(plan_lines(self.plan)) + ("" if self._dry_run else "\n"))
            draft.request.run_spec.annotations.values[ANNOTATION_PLAN] = self.plan.receipt
        return not self._dry_run

    def as_json(self) -> dict[str, Any] | None:
        if self.plan is None:
            return None
        fields = msgspec.to_builtins(self.plan)
        return {name: value for name, value in fields.items() if name not in ("pending", "receipt")}

    def _fetch(self, draft: Draft) -> RecoveryPlan:
        from google.protobuf.json_format import MessageToDict

        request = draft.request
        values = [*draft.inputs, *(each.value for each in request.run_spec.envs.values if not each.key.startswith("_"))]
        body = {
            "project": request.run_id.project or request.project_id.name,
            "domain": request.run_id.domain or request.project_id.domain,
            "run": MessageToDict(request),
            "outside_files": outside_files(draft.root, draft.bundled, values) if draft.root else {},
        }

        def ask() -> RecoveryPlan:
            return msgspec.convert(self._connection.server.post("/wingbeat/recovery/plan", body), RecoveryPlan)

        plan = ask()
        if plan.pending:
            echo("Comparing the code and checking the earlier results ...", err=True)
        while plan.pending:
            plan = ask()
        return plan


def plan_lines(plan: RecoveryPlan) -> Iterator[str]:
    yield style(safe(f"Plan for recovering {plan.source}:"), bold=True)
    yield safe(f"  Reuse {names_of_calls(plan.reusable) or 'nothing'}")
    groups: dict[tuple[str, str], list[PlannedCalls]] = {}
    for each in plan.run:
        groups.setdefault((each.reason, each.override.partition(" ")[0]), []).append(each)
    for (reason, option), group in list(groups.items())[:SHOWN]:
        yield safe(f"  Run {names_of_calls([Calls(each.name, each.count) for each in group])}: {reason}")
        if option:
            yield safe(f"    To reuse anyway: {' '.join(dict.fromkeys(each.override for each in group[:SHOWN]))}")
    if len(groups) > SHOWN:
        yield f"  Run others for {len(groups) - SHOWN} more reasons; list them with --dry-run --json"
    yield from (safe(f"  Note: {note}") for note in plan.notes)
    yield from (safe(f"  Warning: {warning}") for warning in plan.warnings)
