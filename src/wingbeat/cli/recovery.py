"""The options that continue an earlier run, and the text about reused results."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, TypeVar
from urllib.parse import quote, urlencode

import click
import msgspec

from wingbeat.cli.errors import CliError
from wingbeat.resources.ids import ROOT_ACTION
from wingbeat.resources.reuse import (
    LABEL_RECOVER_FROM,
    LABEL_RERUN,
    LABEL_REUSE,
    LABEL_REUSE_UNCHANGED,
    REUSE_UNCHANGED,
    Calls,
    RecoveryReport,
    StaleHits,
)

SHOWN = 12
"""Names or reasons in one list."""

Get = Callable[[str], Any]
"""Returns the JSON at a path of the server. Raises CliError."""
T = TypeVar("T")


class _Miss(msgspec.Struct, frozen=True):
    reason: str = ""


def recovery_options() -> list[click.Option]:
    return [
        click.Option(
            ["--recover"],
            metavar="RUN",
            help="Continue RUN with the current code: reuse each of its results that your edits cannot have affected.",
        ),
        click.Option(
            ["--reuse"],
            metavar="TASK",
            multiple=True,
            help="With --recover, reuse this task's results although its code has changed. Repeatable.",
        ),
        click.Option(
            ["--rerun"],
            metavar="TASK",
            multiple=True,
            help="With --recover, run this task again although its code has not changed. Repeatable.",
        ),
        click.Option(
            [REUSE_UNCHANGED],
            is_flag=True,
            help="With --recover, reuse each task whose code is unchanged, although its image, environment variables "
            "or secrets have changed.",
        ),
        click.Option(["--dry-run"], is_flag=True, help="With --recover, print the plan and start no run."),
    ]


def recovery_labels(
    recover: str | None,
    reuse: Sequence[str] = (),
    rerun: Sequence[str] = (),
    *,
    reuse_unchanged: bool = False,
    dry_run: bool = False,
) -> dict[str, str]:
    """The labels of the new run. Raises click.UsageError."""
    if recover is None:
        given = {"--reuse": reuse, "--rerun": rerun, REUSE_UNCHANGED: reuse_unchanged, "--dry-run": dry_run}
        for option, value in given.items():
            if value:
                raise click.UsageError(f"{option} needs a run to continue; add --recover RUN")
        return {}
    named = {LABEL_REUSE: ",".join(reuse), LABEL_RERUN: ",".join(rerun)}
    if reuse_unchanged:
        named[LABEL_REUSE_UNCHANGED] = "true"
    return {LABEL_RECOVER_FROM: recover} | {label: names for label, names in named.items() if names}


def fetch_recovery(get: Get, project: str, domain: str, run: str) -> RecoveryReport:
    return _fetch(get, RecoveryReport, "recovery", project, domain, run, ROOT_ACTION)


def recovery_lines(report: RecoveryReport) -> list[str]:
    """Empty for a run that is no recovery."""
    if not report.source:
        return []
    by_reason: dict[str, list[Calls]] = {}
    for calls in report.ran:
        by_reason.setdefault(calls.reason, []).append(calls)
    lines = [f"Reused from {report.source}: {names_of_calls(report.reused) or 'nothing'}"]
    lines += [f"Ran {names_of_calls(calls)}: {reason}" for reason, calls in list(by_reason.items())[:SHOWN]]
    if len(by_reason) > SHOWN:
        lines.append(f"Ran others for {len(by_reason) - SHOWN} more reasons")
    lines += [f"Unlike the plan, {difference}" for difference in report.differences[:SHOWN]]
    return lines + [f"Warning: {warning}" for warning in report.warnings]


def cache_lines(
    get: Get, project: str, domain: str, run: str, action: str = ROOT_ACTION, *, advice: str = ""
) -> list[str]:
    """Why the action missed the cache, or that its hit came from other code. The root covers all hits of its run.
    `advice` replaces the server's on how to get rid of such hits."""
    miss = _fetch(get, _Miss, "cache-miss", project, domain, run, action)
    stale = _fetch(get, StaleHits, "stale-hits", project, domain, run, action)
    lines = [f"Cache miss: {miss.reason}"] if miss.reason else []
    lines += [f"Warning: {names_of_calls([hit])} {hit.reason}" for hit in stale.hits[:SHOWN]]
    if stale.comparing:
        lines.append(f"Cache hits came from other code, which is still being compared. Check with: wingbeat why {run}")
    return [*lines, advice or stale.advice] if stale.hits else lines


def cache_warnings(get: Get, project: str, domain: str, run: str) -> list[str]:
    stale = _fetch(get, StaleHits, "stale-hits", project, domain, run, ROOT_ACTION)
    return [f"{names_of_calls([hit])} {hit.reason}" for hit in stale.hits]


def _fetch(get: Get, kind: type[T], resource: str, project: str, domain: str, run: str, action: str) -> T:
    """These notes accompany another answer, so a server that lacks them is no error."""
    scope = "/".join(quote(name, safe="") for name in (project, domain))
    try:
        return msgspec.convert(
            get(f"/wingbeat/v1/{scope}/{resource}?{urlencode({'run': run, 'action': action})}"), kind
        )
    except (CliError, msgspec.ValidationError):
        return kind()


def names_of_calls(calls: Sequence[Calls]) -> str:
    names = [each.name if each.count == 1 else f"{each.name} ({each.count:,} calls)" for each in calls[:SHOWN]]
    return ", ".join(names) + (f" and {len(calls) - SHOWN} more" if len(calls) > SHOWN else "")
