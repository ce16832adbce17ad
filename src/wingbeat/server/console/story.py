"""The story of an action in words: what happened when, what it waits for or failed of, and where to look next.

Made of what the server keeps (ActionDetails and the list of its children), without I/O.
"""

from __future__ import annotations

import datetime as dt
import re
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from wingbeat.resources import ActionPhase, CacheStatus, ErrorInfo
from wingbeat.server.console.words import (
    cache_words,
    error_line,
    in_order,
    phase_word,
    plural,
    short,
    source_words,
    span_words,
)

SHOWN_CHILDREN = 5
_MISSING_MODULE = re.compile(r"No module named '(\w+(?:\.\w+)*)'(?!;)")
_BACKOFF = re.compile(r"^(attempt \d+ of \d+ queued, starting|restarting) in (\d+(?:\.\d+)?) s")
_WAITING = (ActionPhase.WAITING_FOR_RESOURCES, ActionPhase.QUEUED)
_BAD = (ActionPhase.FAILED, ActionPhase.TIMED_OUT)


class Line(msgspec.Struct, frozen=True):
    at: dt.datetime
    attempt: int
    """0 for what belongs to no attempt."""
    text: str
    warning: bool = False


class Story(msgspec.Struct, frozen=True, kw_only=True):
    action: str
    """`run/action`."""
    name: str
    phase: str
    summary: str
    """One sentence: how it stands, and since when or after how long."""
    why: str = ""
    """Of what it failed or what it waits for."""
    cache: str = ""
    """What the cache had for it, or has of it now; empty where it takes no part in it."""
    lines: tuple[Line, ...] = ()
    children: tuple[str, ...] = ()
    next: str = ""
    """A command that tells more, or that helps."""


def tell(details: Any, children: Sequence[Any], now: dt.datetime, fetch: Callable[[Any], Any] | None = None) -> Story:
    """The story of an `ActionDetails`; `children` are the `Action`s below it. `fetch` returns the details for a
    child's ID, and is called only for the waiting children that are listed."""
    run, action = details.id.run.name, details.id.name
    phase = ActionPhase(details.status.phase)
    name = details.metadata.funtion_name
    started = _time(details.status, "start_time") or now
    ended = _time(details.status, "end_time")
    attempts = max(details.status.attempts, 1)
    tries = f" in attempt {attempts}" if attempts > 1 and not phase.terminal else ""
    tries = f" after {plural(attempts, 'attempt')}" if attempts > 1 and phase.terminal else tries
    span = span_words(((ended or now) - started).total_seconds())
    summary = f"{phase_word(phase)}{tries}, {'took' if ended else 'for'} {span}"
    worst = _worst(children)
    return Story(
        action=f"{run}/{action}",
        name=name,
        phase=phase.name,
        summary=summary,
        why=_why(details, phase, children, now),
        cache=cache_words(CacheStatus(details.status.cache_status)),
        lines=tuple(_lines(details)),
        children=tuple(_children(run, children, now, fetch)),
        next=_next(run, action, phase, worst, _started(details)),
    )


def _time(message: Any, field: str) -> dt.datetime | None:
    return getattr(message, field).ToDatetime(tzinfo=dt.UTC) if message.HasField(field) else None


def _lines(details: Any) -> list[Line]:
    lines = []
    meta = details.metadata
    first = details.attempts[0].phase_transitions if details.attempts else ()
    if not meta.parent and first:
        who = meta.executed_by.user.id.subject
        by = f" by {who}" if who else ""
        through = f", from {source_words(meta.source)}" if source_words(meta.source) else ""
        lines.append(Line(_time(first[0], "start_time") or dt.datetime.min, 0, f"created{by}{through}"))
    for attempt in details.attempts:
        for step in attempt.phase_transitions:
            at = _time(step, "start_time")
            if at is not None:
                lines.append(Line(at, attempt.attempt, phase_word(ActionPhase(step.phase))))
        for event in attempt.cluster_events:
            lines.append(
                Line(_time(event, "occurred_at") or _start(attempt), attempt.attempt, event.message, event.type == 2)
            )
        if attempt.HasField("error_info"):
            at = _time(attempt, "end_time") or _start(attempt)
            lines.append(Line(at, attempt.attempt, _error(attempt.error_info), True))
    # Stable: what has the same time stays in the order in which it was told.
    return sorted(lines, key=lambda line: (line.attempt, line.at))


def _start(attempt: Any) -> dt.datetime:
    """For what has no time of its own: when its attempt began."""
    return _time(attempt, "start_time") or dt.datetime.fromtimestamp(0, dt.UTC)


def _error(error: Any) -> str:
    if missing := _missing_module(error):
        return f"ModuleNotFoundError: No module named {missing!r}"
    code, line = error_line(ErrorInfo(message=error.message, code=error.code))
    return f"{code}: {line}" if code else line


def _missing_module(error: Any) -> str:
    """The SDK puts the name in the middle of a long report."""
    found = _MISSING_MODULE.findall(error.message) if error.code == "ModuleNotFoundError" else []
    return found[-1] if found else ""


def _why(details: Any, phase: ActionPhase, children: Sequence[Any], now: dt.datetime) -> str:
    if phase in _BAD and _missing_module(details.error_info):
        # A module's name is often not its package's, so none is suggested.
        return (
            f"{_error(details.error_info)}. Add its package to the task's image with .with_pip_packages(...); "
            "if it is your own code, bundle it with flyte run --copy-style all"
        )
    if phase in _BAD:
        return _error(details.error_info)
    if phase is ActionPhase.ABORTED:
        who = details.abort_info.aborted_by.user.id.subject
        return (details.abort_info.reason or "abort requested") + (f" ({who})" if who else "")
    if phase.terminal:
        return ""
    if phase is ActionPhase.PAUSED:
        return "waiting for a signal"
    if reason := _wait_reason(details, now) or _open_warning(details):
        return reason
    live = [child for child in children if not ActionPhase(child.status.phase).terminal]
    return f"waiting for {plural(len(live), 'child', 'children')}" if live else ""


def _wait_reason(details: Any, now: dt.datetime) -> str:
    """The last event of a waiting action. A backoff shows the time that remains."""
    if details.status.phase not in _WAITING or not details.attempts or not details.attempts[-1].cluster_events:
        return ""
    event = details.attempts[-1].cluster_events[-1]

    def remaining(backoff: re.Match[str]) -> str:
        left = float(backoff[2]) - (now - (_time(event, "occurred_at") or now)).total_seconds()
        return f"{backoff[1]} in {span_words(left)}" if left > 0 else f"{backoff[1]} now"

    return _BACKOFF.sub(remaining, event.message)


def _open_warning(details: Any) -> str:
    """A warning from the current phase that no event has followed, such as a lost node or a failing image pull."""
    attempt = details.attempts[-1] if details.attempts else None
    if attempt is None or not attempt.cluster_events:
        return ""
    event = attempt.cluster_events[-1]
    began = [_time(step, "start_time") for step in attempt.phase_transitions if step.phase == details.status.phase]
    at = _time(event, "occurred_at")
    return str(event.message) if event.type == 2 and at and began and began[0] and at > began[0] else ""


def _started(details: Any) -> bool:
    return details.status.phase == ActionPhase.RUNNING or any(
        attempt.logs_available or any(step.phase == ActionPhase.RUNNING for step in attempt.phase_transitions)
        for attempt in details.attempts
    )


def _worst(children: Sequence[Any]) -> Any | None:
    """The child to look at next: the first that failed, else one that is paused or waits."""
    for phases in (_BAD, (ActionPhase.PAUSED,), _WAITING):
        for child in children:
            if child.status.phase in phases:
                return child
    return None


def _children(run: str, children: Sequence[Any], now: dt.datetime, fetch: Callable[[Any], Any] | None) -> list[str]:
    if not children:
        return []
    numbers = in_order(Counter(ActionPhase(child.status.phase) for child in children))
    rows = [", ".join(f"{count:,} {phase_word(phase)}" for phase, count in numbers)]
    telling = [child for child in children if child.status.phase not in (ActionPhase.SUCCEEDED, ActionPhase.RECOVERED)]
    for child in telling[:SHOWN_CHILDREN]:
        rows.append(
            f"{run}/{child.id.name}  {short(child.metadata.funtion_name, 30)}  {phase_word(child.status.phase)}"
        )
        if fetch and child.status.phase in _WAITING and (reason := _wait_reason(fetch(child.id), now)):
            rows[-1] += f": {reason}"
    if len(telling) > SHOWN_CHILDREN:
        rows.append(f"and {len(telling) - SHOWN_CHILDREN:,} more")
    return rows


def _next(run: str, action: str, phase: ActionPhase, worst: Any | None, started: bool) -> str:
    if phase is ActionPhase.PAUSED:
        return f"flyte signal condition {run} {action}"
    if phase is not ActionPhase.SUCCEEDED and worst is not None:
        return f"wingbeat why {run}/{worst.id.name}"
    if started:
        return f"flyte get logs {run} {action}"
    if phase in (ActionPhase.SUCCEEDED, ActionPhase.RECOVERED):
        return f"flyte get io {run} {action}"
    return f"flyte get action {run} {action}" if phase.terminal else "wingbeat status"
