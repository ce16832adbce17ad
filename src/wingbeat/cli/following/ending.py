"""The result of a run or action as text and as JSON. `run`, `watch` and `why` all print it with these functions."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

import msgspec

from wingbeat.cli.following.connection import Run
from wingbeat.cli.following.history import continuation
from wingbeat.cli.following.tree import ROOT, words_for
from wingbeat.cli.recovery import cache_lines, cache_warnings, fetch_recovery, recovery_lines
from wingbeat.cli.terminal import style
from wingbeat.sdk.secret_values import MASK
from wingbeat.server.console.words import plural, span_words
from wingbeat.text import safe

if TYPE_CHECKING:
    from wingbeat.server.console.outcome import Data, FailedTask, Outcome

MAX_VALUE = 2000
"""Characters shown of one value."""


def succeeded(outcome: Outcome) -> bool:
    return outcome["phase"] in ("succeeded", "recovered")


def reuse(run: Run, action: str = ROOT) -> list[str]:
    """What a recovery reused, and what to know about the cache."""
    get, scope = run.connection.server.get, (run.project, run.domain, run.name)
    recovery = recovery_lines(fetch_recovery(get, *scope)) if action == ROOT else []
    return [safe(line) for line in (*recovery, *cache_lines(get, *scope, action))]


def headline(run: Run, outcome: Outcome) -> str:
    text = f"Run {run.name} {words_for(outcome['phase'])} after {span_words(outcome['seconds'])}"
    text += f": {outcome['reason']}" if outcome["reason"] else "."
    return style(safe(text), fg="green" if succeeded(outcome) else "red", bold=True)


def details(run: Run, outcome: Outcome, own: Sequence[str] = ()) -> list[list[str]]:
    """Paragraphs: the outputs, or the failures and the command to continue."""
    outputs = outcome.get("masked_outputs") or outcome["outputs"]
    paragraphs = [list(data_lines("Outputs", outputs))] if outputs else []
    paragraphs += failures(run, outcome)
    if line := _continuation(run, outcome, own):
        advice = "Fix the code, and continue with" if outcome["failures"] else "Continue with"
        advice += f" (replace {MASK} by the secret):" if outcome.get("secret_options") and MASK in line else ":"
        paragraphs.append([style(advice, bold=True), f"  {line}"])
    return [each for each in paragraphs if each]


def failures(run: Run, outcome: Outcome) -> list[list[str]]:
    titles = ("Failed first:", "Failed after that, with an error of its own:")
    paragraphs = [list(_failure(run, title, each)) for title, each in zip(titles, outcome["failures"], strict=False)]
    if outcome["failed"] > len(paragraphs) + 1:
        paragraphs.append([f"{plural(outcome['failed'], 'action')} failed in all; see {run.url}"])
    return paragraphs


def _failure(run: Run, title: str, failure: FailedTask) -> Iterator[str]:
    attempts = f", after {failure['attempts']} attempts" if failure["attempts"] > 1 else ""
    yield style(title, bold=True) + safe(f" {failure['task']} ({run.name}/{failure['action']}){attempts}")
    yield from data_lines("Inputs", failure["inputs"])
    yield failure["traceback"]


def data_lines(title: str, data: Data) -> Iterator[str]:
    if data["problem"] or data["values"]:
        yield f"{style(title + ':', bold=True)} {safe(data['problem'])}".rstrip()
    for name, value in data["values"].items():
        text = json.dumps(value, ensure_ascii=False)
        if len(text) > MAX_VALUE:
            text = f"{text[:MAX_VALUE]}… ({len(text) - MAX_VALUE:,} more characters)"
        yield safe(f"  {name} = {text}")


def _continuation(run: Run, outcome: Outcome, own: Sequence[str]) -> str:
    if not outcome["arguments"]:
        return ""
    return continuation(run, outcome["created"], outcome["arguments"], own, outcome.get("secret_options", ()))


def as_json(run: Run, outcome: Outcome, own: Sequence[str] = ()) -> dict[str, Any]:
    outputs = outcome["outputs"]
    get, scope = run.connection.server.get, (run.project, run.domain, run.name)
    recovery = fetch_recovery(get, *scope)
    warnings = [*outcome.get("warnings", ()), *recovery.warnings, *cache_warnings(get, *scope)]
    return {
        "run": run.name,
        "project": run.project,
        "domain": run.domain,
        "url": run.url,
        "phase": outcome["phase"],
        "seconds": outcome["seconds"],
        "outputs": outputs["values"] if outputs and not outputs["problem"] else None,
        "error": outcome["failures"][0]["error"] if outcome["failures"] else outcome["reason"] or None,
        "failures": [{**each, "inputs": each["inputs"]["values"]} for each in outcome["failures"]],
        "continue": _continuation(run, outcome, own) or None,
        "warnings": list(dict.fromkeys(warnings)),
        "recovery": msgspec.to_builtins(recovery) if recovery.source else None,
    }
