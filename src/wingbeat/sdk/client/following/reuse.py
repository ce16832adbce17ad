"""The text about reused results: the plan of a recovery, its report, and notes on the cache.

The types are the JSON of those in `wingbeat.resources.reuse`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypedDict

from ...recovery_keys import ANNOTATION_PLAN
from ...remote.errors import RequestError
from ...text.printing import echo, style
from ...text.terminal_text import safe
from .source import RunSource
from .tree import ROOT

SHOWN = 12
"""Names or reasons in one list."""


class NamedCalls(TypedDict):
    name: str
    count: int
    reason: str


class CallsToRun(NamedCalls):
    override: str
    after: str


class Plan(TypedDict):
    source: str
    reusable: list[NamedCalls]
    run: list[CallsToRun]
    notes: list[str]
    warnings: list[str]


class Report(TypedDict):
    source: str
    reused: list[NamedCalls]
    ran: list[NamedCalls]
    warnings: list[str]
    differences: list[str]


def fetch_plan(post: Callable[[str, Any], Any], request: Any) -> Plan:
    """Also annotates the CreateRunRequest, so that its run reports differences from the plan. Raises RequestError."""
    from google.protobuf.json_format import MessageToDict

    from ...inputs.finite import with_finite_schemas

    body = {
        "project": request.run_id.project or request.project_id.name,
        "domain": request.run_id.domain or request.project_id.domain,
        "run": MessageToDict(with_finite_schemas(request)),
    }
    response = post("/wingbeat/recovery/plan", body)
    if response["pending"]:
        echo("Comparing the code and checking the earlier results ...", err=True)
    while response.pop("pending"):
        response = post("/wingbeat/recovery/plan", body)
    request.run_spec.annotations.values[ANNOTATION_PLAN] = response.pop("receipt")
    plan: Plan = response
    return plan


def plan_lines(plan: Plan) -> Iterator[str]:
    yield style(safe(f"Plan for recovering {plan['source']}:"), bold=True)
    certain = [each for each in plan["reusable"] if not each["reason"]]
    if certain or not plan["reusable"]:
        yield safe(f"  Reuse {_names(certain) or 'nothing'}")
    groups: dict[tuple[str, str], list[CallsToRun]] = {}
    later: dict[str, list[CallsToRun]] = {}
    for each in plan["run"]:
        if each.get("after"):
            later.setdefault(each["after"], []).append(each)
        else:
            groups.setdefault((each["reason"], each["override"].partition(" ")[0]), []).append(each)
    for (reason, option), group in list(groups.items())[:SHOWN]:
        yield safe(f"  Run {_names(group)}: {reason}")
        if option:
            yield safe(f"    To reuse anyway: {' '.join(dict.fromkeys(each['override'] for each in group[:SHOWN]))}")
    if len(groups) > SHOWN:
        yield f"  Run others for {len(groups) - SHOWN} more reasons; list them with --dry-run --json"
    for name, group in list(later.items())[:SHOWN]:
        yield safe(f"  Run only if `{name}` does: {_names(group)}")
    if uncertain := [each for each in plan["reusable"] if each["reason"]]:
        yield safe(f"  Run only if their inputs change: {_names(uncertain)}")
    yield from (safe(f"  Note: {note}") for note in plan["notes"])
    yield from (safe(f"  Warning: {warning}") for warning in plan["warnings"])


def reuse_lines(run: RunSource, action: str = ROOT, *, but: Plan | None = None) -> list[str]:
    """What a recovery reused, and why the action missed the cache. It leaves out what the plan `but` has said."""
    lines = _recovery_lines(fetch_recovery(run), but) if action == ROOT else []
    if reason := _fetch(run, "cache-miss", action).get("reason"):
        lines.append(f"Cache miss: {reason}")
    return [safe(line) for line in lines]


def fetch_recovery(run: RunSource) -> Report:
    """Its `source` is empty for a run that is no recovery."""
    found = _fetch(run, "recovery", ROOT)
    return Report(
        source=found.get("source", ""),
        reused=found.get("reused", []),
        ran=found.get("ran", []),
        warnings=found.get("warnings", []),
        differences=found.get("differences", []),
    )


def _recovery_lines(report: Report, plan: Plan | None) -> list[str]:
    if not report["source"]:
        return []
    planned = {calls["name"] for calls in plan["run"]} if plan else set()
    by_reason: dict[str, list[NamedCalls]] = {}
    for calls in report["ran"]:
        if calls["name"] not in planned:
            by_reason.setdefault(calls["reason"], []).append(calls)
    lines = [f"Reused from {report['source']}: {_names(report['reused']) or 'nothing'}"]
    lines += [f"Ran {_names(calls)}: {reason}" for reason, calls in list(by_reason.items())[:SHOWN]]
    if len(by_reason) > SHOWN:
        lines.append(f"Ran others for {len(by_reason) - SHOWN} more reasons")
    lines += [f"Unlike the plan, {difference}" for difference in report["differences"][:SHOWN]]
    known = plan["warnings"] if plan else []
    return lines + [f"Warning: {warning}" for warning in report["warnings"] if warning not in known]


def _fetch(run: RunSource, resource: str, action: str) -> dict[str, Any]:
    """These notes accompany another answer, so a server that lacks them is no error."""
    try:
        found = run.get(resource, action=action)
    except RequestError:
        return {}
    return found if isinstance(found, dict) else {}


def _names(calls: Sequence[NamedCalls]) -> str:
    names = [each["name"] + ("" if each["count"] == 1 else f" ({each['count']:,} calls)") for each in calls[:SHOWN]]
    return ", ".join(names) + (f" and {len(calls) - SHOWN} more" if len(calls) > SHOWN else "")
