"""What a status shows of a phase: conditions, history, names. Pure; changes the status it is given."""

from __future__ import annotations

import datetime as dt

from wingbeat.resources import (
    ActionPhase,
    Condition,
    PhaseTransition,
    PluginPhase,
    TaskActionStatus,
)

LONGEST_ERROR = 30_000
"""Characters. An object of a cluster holds the error several times, and can have no more than 1.5 MB."""
LONGEST_PAST = 2000
"""Characters of a message in the history, where many are; and of the code of an error."""
HISTORY_LIMIT = 100
"""Entries kept of `status.phaseHistory`; older ones are dropped, the first is kept."""

_ACTION_PHASE = {
    PluginPhase.NOT_READY: ActionPhase.QUEUED,
    PluginPhase.QUEUED: ActionPhase.QUEUED,
    PluginPhase.WAITING_FOR_RESOURCES: ActionPhase.WAITING_FOR_RESOURCES,
    PluginPhase.WAITING_FOR_CACHE: ActionPhase.WAITING_FOR_RESOURCES,
    PluginPhase.INITIALIZING: ActionPhase.INITIALIZING,
    PluginPhase.RUNNING: ActionPhase.RUNNING,
    PluginPhase.SUCCESS: ActionPhase.SUCCEEDED,
    PluginPhase.RETRYABLE_FAILURE: ActionPhase.FAILED,
    PluginPhase.PERMANENT_FAILURE: ActionPhase.FAILED,
    PluginPhase.ABORTED: ActionPhase.ABORTED,
}

_HISTORY_NAME = {
    PluginPhase.NOT_READY: "Queued",
    PluginPhase.QUEUED: "Queued",
    PluginPhase.WAITING_FOR_RESOURCES: "Queued",
    PluginPhase.WAITING_FOR_CACHE: "Queued",
    PluginPhase.INITIALIZING: "Initializing",
    PluginPhase.RUNNING: "Executing",
    PluginPhase.SUCCESS: "Completed",
    PluginPhase.RETRYABLE_FAILURE: "RetryableFailure",
    PluginPhase.PERMANENT_FAILURE: "PermanentFailure",
    PluginPhase.ABORTED: "Aborted",
}

_ENDS = frozenset({PluginPhase.SUCCESS, PluginPhase.PERMANENT_FAILURE, PluginPhase.ABORTED})


def action_phase(phase: PluginPhase) -> ActionPhase:
    """What clients see of a plugin phase."""
    return _ACTION_PHASE.get(phase, ActionPhase.UNSPECIFIED)


def set_condition(
    status: TaskActionStatus, type: str, value: bool, reason: str, message: str, now: dt.datetime
) -> None:
    """Set a condition as Kubernetes' helper does: the transition time moves only when the status flips."""
    text = "True" if value else "False"
    for index, condition in enumerate(status.conditions):
        if condition.type == type:
            since = condition.last_transition_time if condition.status == text else now
            status.conditions[index] = Condition(
                type=type,
                status=text,
                reason=reason,
                message=message,
                last_transition_time=since,
                observed_generation=condition.observed_generation,
            )
            return
    status.conditions.append(
        Condition(type=type, status=text, reason=reason, message=message, last_transition_time=now)
    )


def shortened(text: str, most: int = LONGEST_ERROR) -> str:
    """Its beginning and its end, where it is longer than about `most` characters."""
    if len(text) <= most:
        return text
    half = most // 2
    return f"{text[:half]}\n... {len(text) - 2 * half} characters omitted ...\n{text[-half:]}"


def add_history(status: TaskActionStatus, phase: str, message: str, now: dt.datetime) -> None:
    """Append to the phase history; a repeat of the last phase is left out."""
    if status.phase_history and status.phase_history[-1].phase == phase:
        return
    status.phase_history.append(PhaseTransition(phase=phase, occurred_at=now, message=shortened(message, LONGEST_PAST)))
    if len(status.phase_history) > HISTORY_LIMIT:
        del status.phase_history[1]


def show_phase(status: TaskActionStatus, phase: PluginPhase, message: str, now: dt.datetime) -> None:
    name = _HISTORY_NAME[phase]
    if phase not in _ENDS:
        set_condition(status, "Progressing", True, name, message, now)
    elif phase is PluginPhase.SUCCESS:
        set_condition(status, "Progressing", False, name, "TaskAction has completed", now)
        set_condition(status, "Succeeded", True, name, "TaskAction completed successfully", now)
        status.error_state = None
    else:
        set_condition(status, "Progressing", False, name, message, now)
        set_condition(status, "Failed", True, name, message, now)
    add_history(status, name, message, now)
