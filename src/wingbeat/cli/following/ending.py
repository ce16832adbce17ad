"""What commands add to the result of a run or action: its outputs, the command to continue it, and JSON."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from wingbeat.cli.following.connection import Run
from wingbeat.cli.following.history import continuation
from wingbeat.cli.terminal import style
from wingbeat.sdk.client.following.ending import data_lines as data_lines
from wingbeat.sdk.client.following.ending import failures, is_in_code
from wingbeat.sdk.client.following.ending import headline as headline
from wingbeat.sdk.client.following.ending import succeeded as succeeded
from wingbeat.sdk.client.following.responses import FailedTask
from wingbeat.sdk.client.following.reuse import fetch_recovery
from wingbeat.sdk.runtime.secret_values import MASK
from wingbeat.sdk.text.advice import adapted

if TYPE_CHECKING:
    from wingbeat.server.api.outcome import Outcome

_OF_DEBUGGER = re.compile("NoTerminal|DebuggerQuit|BdbQuit")


def details(run: Run, outcome: Outcome, own: Sequence[str] = ()) -> list[list[str]]:
    """Paragraphs: the outputs, or the failures and the command to continue."""
    outputs = outcome.get("masked_outputs") or outcome["outputs"]
    paragraphs = [list(data_lines("Outputs", outputs))] if outputs else []
    paragraphs += failures(run, outcome)
    if caps := outcome.get("caps"):
        paragraphs.append([f"Resource requests were capped at {caps}."])
    if line := _continuation(run, outcome, own):
        advice = "Continue with"
        if outcome["failures"]:
            advice = f"Fix the {'code' if any(map(is_in_code, outcome['failures'])) else 'cause'}, and continue with"
        advice += f" (replace {MASK} by the secret):" if outcome.get("secret_options") and MASK in line else ":"
        paragraphs.append([style(advice, bold=True), f"  {line}"])
    return [each for each in paragraphs if each]


def debuggable(outcome: Outcome) -> FailedTask | None:
    """The first failure that is an exception in a task's code, and did not come from the debugger."""
    return next(
        (each for each in outcome["failures"] if is_in_code(each) and not _OF_DEBUGGER.match(each["error"])), None
    )


def _continuation(run: Run, outcome: Outcome, own: Sequence[str]) -> str:
    if not outcome["arguments"]:
        return ""
    return continuation(run, outcome["created"], outcome["arguments"], own, outcome.get("secret_options", ()))


def as_json(run: Run, outcome: Outcome, own: Sequence[str] = ()) -> dict[str, Any]:
    outputs = outcome["outputs"]
    error = outcome["failures"][0]["error"] if outcome["failures"] else outcome["reason"]
    recovery = fetch_recovery(run)
    warnings = [*outcome.get("warnings", ()), *recovery["warnings"]]
    return {
        "run": run.name,
        "project": run.project,
        "domain": run.domain,
        "url": run.url,
        "phase": outcome["phase"],
        "seconds": outcome["seconds"],
        "outputs": outputs["values"] if outputs and not outputs["problem"] else None,
        "error": adapted(error, run.selection) or None,
        "failures": [_failure_as_json(run, each) for each in outcome["failures"]],
        "continue": _continuation(run, outcome, own) or None,
        "caps": outcome.get("caps"),
        "warnings": list(dict.fromkeys(warnings)),
        "recovery": recovery if recovery["source"] else None,
    }


def _failure_as_json(run: Run, failure: FailedTask) -> dict[str, Any]:
    return {
        **failure,
        "inputs": failure["inputs"]["values"],
        "error": adapted(failure["error"], run.selection),
        "traceback": adapted(failure["traceback"], run.selection),
    }
