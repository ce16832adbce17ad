"""The story of an action: what happened when, why it waits or failed, and what to run next. No I/O."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import msgspec

from wingbeat.resources import ActionPhase, ActionRecord, AttemptRecord, ErrorInfo, Reason
from wingbeat.resources.event_data import ReplayDifference, Retry, SystemFailure
from wingbeat.scheduling.pauses import Pause
from wingbeat.sdk.text.commands import command_line
from wingbeat.server.api.missing_code import advice_for, full_text, missing_module
from wingbeat.server.api.words import (
    cache_words,
    error_line,
    in_order,
    phase_word,
    plural,
    short,
    source_words,
    span_words,
)

if TYPE_CHECKING:
    from wingbeat.server.api.jobs import Job  # It imports the control plane, which `wingbeat why` would wait for.

SHOWN_CHILDREN = 5
CHILD_LIMIT_VARIABLE = "_F_P_CNC"
WAITING = (ActionPhase.WAITING_FOR_RESOURCES, ActionPhase.QUEUED)
_FAILED = (ActionPhase.FAILED, ActionPhase.TIMED_OUT)
_SUCCEEDED = (ActionPhase.SUCCEEDED, ActionPhase.RECOVERED)
UNSUCCESSFUL = tuple(phase for phase in ActionPhase if phase not in _SUCCEEDED)
URGENCY = (_FAILED, (ActionPhase.PAUSED,), WAITING)
"""The order in which children deserve attention."""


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
    job: str = ""
    """Where it runs on Slurm, and for how long it may."""


class Holds(msgspec.Struct, frozen=True):
    """What affects an action that its record does not say."""

    pauses: Sequence[Pause] = ()
    suspension_blocker: str = ""
    child_limit: int = 0


class History(msgspec.Struct, frozen=True):
    record: ActionRecord
    attempts: Sequence[AttemptRecord] = ()
    holds: Holds = Holds()


def build_story(
    action: History,
    counts: Mapping[ActionPhase, int],
    children: Sequence[History],
    now: dt.datetime,
    jobs: Mapping[str, Job] | None = None,
) -> Story:
    """`counts` has the number of children in each phase. `children` are the oldest unsuccessful ones, followed by the
    oldest in each group of `URGENCY`. Only those that wait need their attempts and holds.
    `jobs` are by `RUN/ACTION`."""
    record, phase = action.record, action.record.phase
    tries = f" after {plural(record.attempts, 'attempt')}" if phase.terminal else f" in attempt {record.attempts}"
    state = phase_word(phase) + (tries if record.attempts > 1 else "")
    span = span_words(((record.ended_at or now) - (record.started_at or record.created_at)).total_seconds())
    why = _why(action, counts, now), _at_child_limit(action, counts), *_notes(action), _difference(action)
    return Story(
        action=f"{record.id.run}/{record.id.action}",
        name=record.name,
        phase=phase.name,
        summary=f"{state}, {'took' if record.ended_at else 'for'} {span}",
        why="; ".join(filter(None, why)),
        cache=cache_words(record.cache_status),
        lines=tuple(_lines(record, _with_wait_reason(action))),
        children=tuple(_children(counts, children, now, jobs)) if counts else (),
        next=_next(action, [child.record for child in children]),
        job=_job(record, jobs, now),
    )


def _job(record: ActionRecord, jobs: Mapping[str, Job] | None, now: dt.datetime) -> str:
    job = (jobs or {}).get(f"{record.id.run}/{record.id.action}")
    return job.describe(now) if job else ""


def _with_wait_reason(action: History) -> list[AttemptRecord]:
    """The attempts, with the record's wait reason as the last event, as Flyte's clients see them."""
    record, attempts = action.record, list(action.attempts)
    if record.wait_reason:
        if not attempts or attempts[-1].attempt != record.attempts:
            attempts.append(AttemptRecord(attempt=max(record.attempts, 1), phase=record.phase))
        events = attempts[-1].reasons
        if not events or events[-1].message != record.wait_reason:
            event = Reason(record.wait_reason, record.updated_at or record.created_at)
            attempts[-1] = msgspec.structs.replace(attempts[-1], reasons=[*events, event])
    return attempts


def _lines(record: ActionRecord, attempts: Sequence[AttemptRecord]) -> list[Line]:
    lines = []
    if not record.parent and attempts and attempts[0].transitions:
        by = f" by {record.created_by}" if record.created_by else ""
        through = f", from {source_words(record.source)}" if source_words(record.source) else ""
        lines.append(Line(attempts[0].transitions[0].start, 0, f"created{by}{through}"))
    for each in attempts:
        said = {event.message for event in each.reasons}
        steps = (Line(step.start, each.attempt, phase_word(step.phase)) for step in each.transitions)
        lines += [step for step in steps if step.text not in said]
        lines += [Line(event.occurred_at, each.attempt, event.message, event.warning) for event in each.reasons]
        if each.error is not None:
            at = each.ended_at or each.started_at or dt.datetime.fromtimestamp(0, dt.UTC)
            lines.append(Line(at, each.attempt, _error(each.error), True))
    return sorted(lines, key=lambda line: (line.attempt, line.at))  # Stable, so equal times keep their order.


def _error(error: ErrorInfo) -> str:
    if missing := missing_module(error):
        return f"ModuleNotFoundError: No module named {missing!r}"
    code, line = error_line(ErrorInfo(message=full_text(error), code=error.code))
    return f"{code}: {line}" if code else line


def _why(action: History, counts: Mapping[ActionPhase, int], now: dt.datetime) -> str:
    record = action.record
    if record.phase in _FAILED:
        error = record.error or ErrorInfo("the action failed without reporting an error")
        return ". ".join(filter(None, (_error(error), advice_for(error))))
    if record.phase is ActionPhase.ABORTED:
        return (record.abort_reason or "abort requested") + (f" ({record.aborted_by})" if record.aborted_by else "")
    if record.phase.terminal:
        return ""
    if record.phase is ActionPhase.PAUSED:
        return "waiting for a signal"
    if reason := _wait_reason(action, now) or _open_warning(action):
        return reason
    live = sum(count for phase, count in counts.items() if not phase.terminal)
    if live and live == counts.get(ActionPhase.PAUSED):
        return "waiting for a signal" if live == 1 else f"waiting for {plural(live, 'signal')}"
    return f"waiting for {plural(live, 'child', 'children')}" if live else ""


def _at_child_limit(action: History, counts: Mapping[ActionPhase, int]) -> str:
    """Conditions do not count. A parent that replaces each child that ends is often a few below its limit."""
    tasks = {phase: count for phase, count in counts.items() if phase is not ActionPhase.PAUSED}
    limit, live = action.holds.child_limit, sum(count for phase, count in tasks.items() if not phase.terminal)
    if not 0 < 0.98 * limit <= live <= limit <= sum(tasks.values()):
        return ""
    return (
        f"the SDK keeps at most {plural(limit, 'child', 'children')} of a task unfinished, so any further calls wait "
        f"in the task. To raise that limit, start the run with --env {CHILD_LIMIT_VARIABLE}={5 * limit}"
    )


def _notes(action: History) -> list[str]:
    """A running parent has no wait reason, although a pause holds its children."""
    blocker = action.holds.suspension_blocker
    notes = [pause.wait_reason for pause in action.holds.pauses if pause.wait_reason != action.record.wait_reason]
    return [*notes, f"not suspended: {blocker}"] if blocker else notes


def _difference(action: History) -> str:
    if action.record.error and action.record.error.code == "ReplayMismatch":
        return ""  # The error says it.
    events = (event for attempt in action.attempts for event in attempt.reasons)
    return next((event.message for event in events if isinstance(event.data, ReplayDifference)), "")


def _wait_reason(action: History, now: dt.datetime) -> str:
    """The wait reason or the last event of a waiting or suspended action. A backoff shows the time that remains."""
    record = action.record
    if record.phase not in WAITING and not (record.phase is ActionPhase.RUNNING and record.wait_reason):
        return ""
    if not action.attempts or not action.attempts[-1].reasons:
        return record.wait_reason
    event = action.attempts[-1].reasons[-1]

    def after(delay: float) -> str:
        left = delay - (now - event.occurred_at).total_seconds()
        return f"in {span_words(left)}" if left > 0 else "now"

    match event.data:
        case Retry(attempt, most, delay) if delay and record.wait_reason in ("", event.message):
            return f"attempt {attempt} of {most} queued, starting {after(delay)}"
        case SystemFailure(delay=delay) if delay and record.wait_reason:
            return f"restarting {after(delay)} after a system failure"
    return record.wait_reason or event.message


def _open_warning(action: History) -> str:
    """A warning from the current phase that no event has followed, such as a lost node or a failing image pull."""
    if not action.attempts or not action.attempts[-1].reasons:
        return ""
    attempt, event = action.attempts[-1], action.attempts[-1].reasons[-1]
    began = next((step.start for step in attempt.transitions if step.phase == action.record.phase), None)
    if isinstance(event.data, ReplayDifference):
        return ""
    return event.message if event.warning and began and event.occurred_at > began else ""


def _children(
    counts: Mapping[ActionPhase, int], children: Sequence[History], now: dt.datetime, jobs: Mapping[str, Job] | None
) -> list[str]:
    rows = [", ".join(f"{count:,} {phase_word(phase)}" for phase, count in in_order(counts))]
    for child in children[:SHOWN_CHILDREN]:
        # The engine writes no wait reason for the tail of a large fan-out.
        record, reason = child.record, _wait_reason(child, now) or "; ".join(_notes(child))
        reason = reason or _job(record, jobs, now)
        row = f"{record.id.run}/{record.id.action}  {short(record.name, 30)}  {phase_word(record.phase)}"
        rows.append(f"{row}: {reason}" if reason else row)
    if (more := sum(counts.get(phase, 0) for phase in UNSUCCESSFUL) - SHOWN_CHILDREN) > 0:
        rows.append(f"and {more:,} more")
    return rows


def _next(action: History, children: Sequence[ActionRecord]) -> str:
    id, phase = action.record.id, action.record.phase
    if phase is ActionPhase.PAUSED:
        return command_line("flyte", "signal", "condition", id.run, id.action)
    if action.holds.pauses:
        return action.holds.pauses[0].resume_command
    urgent = next((child for phases in URGENCY for child in children if child.phase in phases), None)
    if phase is not ActionPhase.SUCCEEDED and urgent is not None:
        return command_line("wingbeat", "why", f"{id.run}/{urgent.id.action}")
    phases = {phase, *(step.phase for attempt in action.attempts for step in attempt.transitions)}
    if ActionPhase.RUNNING in phases or any(attempt.logs_available for attempt in action.attempts):
        return command_line("flyte", "get", "logs", id.run, id.action)
    if phase in _SUCCEEDED:
        return command_line("flyte", "get", "io", id.run, id.action)
    if phase.terminal:
        return command_line("flyte", "get", "action", id.run, id.action)
    return command_line("wingbeat", "status")
