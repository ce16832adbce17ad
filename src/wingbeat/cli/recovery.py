"""The options that continue an earlier run, and the text about reused results."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, TypeVar
from urllib.parse import quote, urlencode

import click
import msgspec

from wingbeat.cli.errors import CliError
from wingbeat.resources.ids import ROOT_ACTION
from wingbeat.resources.reuse import LABEL_RECOVER_FROM, LABEL_RERUN, LABEL_REUSE, Calls, RecoveryReport, StaleHits

SHOWN = 12
"""Names or reasons in one list."""

Get = Callable[[str], Any]
"""Returns the JSON at a path of the server. Raises CliError."""
T = TypeVar("T")


class _Miss(msgspec.Struct, frozen=True):
    reason: str = ""


def recovery_options() -> list[click.Option]:
    """Their values are the arguments of `recovery_labels`."""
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
    ]


def recovery_labels(recover: str | None, reuse: Sequence[str] = (), rerun: Sequence[str] = ()) -> dict[str, str]:
    """The labels of the new run. Raises click.UsageError."""
    if recover is None:
        if reuse or rerun:
            raise click.UsageError(f"{'--reuse' if reuse else '--rerun'} needs a run to continue; add --recover RUN")
        return {}
    named = {LABEL_REUSE: ",".join(reuse), LABEL_RERUN: ",".join(rerun)}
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
    lines = [f"Reused from {report.source}: {_names(report.reused) or 'nothing'}"]
    lines += [f"Ran {_names(calls)}: {reason}" for reason, calls in list(by_reason.items())[:SHOWN]]
    if len(by_reason) > SHOWN:
        lines.append(f"Ran others for {len(by_reason) - SHOWN} more reasons")
    return lines + [f"Warning: {warning}" for warning in report.warnings]


def cache_lines(get: Get, project: str, domain: str, run: str, action: str = ROOT_ACTION) -> list[str]:
    """Why the action missed the cache, or that its hit came from other code. The root covers all hits of its run."""
    miss = _fetch(get, _Miss, "cache-miss", project, domain, run, action)
    stale = _fetch(get, StaleHits, "stale-hits", project, domain, run, action)
    lines = [f"Cache miss: {miss.reason}"] if miss.reason else []
    lines += [f"Warning: {_names([hit])} {hit.reason}" for hit in stale.hits[:SHOWN]]
    return [*lines, stale.advice] if stale.hits else lines


def _fetch(get: Get, kind: type[T], resource: str, project: str, domain: str, run: str, action: str) -> T:
    """These notes accompany another answer, so a server that lacks them is no error."""
    scope = "/".join(quote(name, safe="") for name in (project, domain))
    try:
        return msgspec.convert(
            get(f"/wingbeat/v1/{scope}/{resource}?{urlencode({'run': run, 'action': action})}"), kind
        )
    except (CliError, msgspec.ValidationError):
        return kind()


def _names(calls: Sequence[Calls]) -> str:
    names = [each.name if each.count == 1 else f"{each.name} ({each.count:,} calls)" for each in calls[:SHOWN]]
    return ", ".join(names) + (f" and {len(calls) - SHOWN} more" if len(calls) > SHOWN else "")
