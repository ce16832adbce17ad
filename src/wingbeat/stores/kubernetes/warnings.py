"""Which events of an action are warnings for those who look after a cluster. Pure."""

from __future__ import annotations

from wingbeat.resources import ActionEvent, ActionPhase
from wingbeat.resources.event_data import SystemFailure

_FAILURES = {ActionPhase.FAILED: "Failed", ActionPhase.TIMED_OUT: "TimedOut"}


def warning(event: ActionEvent) -> tuple[str, str, str] | None:
    """The reason, the code of the error, the first line of its message. None for what goes well, or was asked for."""
    if event.phase in _FAILURES and event.error is not None:
        reason = _FAILURES[event.phase]
        code, message = event.error.code, event.error.message
        return reason if event.final else f"Attempt{reason}", code, message.partition("\n")[0]
    if event.reasons and isinstance(failure := event.reasons[-1].data, SystemFailure):
        return "SystemFailure", failure.code, failure.summary
    return None
