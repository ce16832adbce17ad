"""The released `tell`, which builds a story from Flyte's wire format."""

from __future__ import annotations

import datetime as dt
import re
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from wingbeat.database.old_events import decode_message
from wingbeat.resources import (
    ActionId,
    ActionPhase,
    ActionRecord,
    AttemptRecord,
    CacheStatus,
    ErrorInfo,
    PhaseSpan,
    Reason,
)
from wingbeat.resources.event_data import SystemFailure
from wingbeat.server.console.story import SHOWN_CHILDREN, UNSUCCESSFUL, WAITING, History, Story, build_story

PAGE = 200
"""The children that `wingbeat why` listed per request."""
_RESTART = re.compile(r"restarting in (\d+(?:\.\d+)?) s after a system failure")
_EPOCH = dt.datetime.fromtimestamp(0, dt.UTC)


def tell(details: Any, children: Sequence[Any], now: dt.datetime, fetch: Callable[[Any], Any] | None = None) -> Story:
    """The story of an `ActionDetails`; `children` are the `Action`s below it. `fetch` returns the details for a
    child's ID, and is called only for the waiting children that are listed."""
    histories = [
        _history(fetch(child.id), now)
        if fetch and index < SHOWN_CHILDREN and child.status.phase in WAITING
        else History(_record(child, now))
        for index, child in enumerate(each for each in children if each.status.phase in UNSUCCESSFUL)
    ]
    counts = Counter(ActionPhase(child.status.phase) for child in children)
    return build_story(_history(details, now), counts, histories, now)


def _time(message: Any, field: str) -> dt.datetime | None:
    return getattr(message, field).ToDatetime(tzinfo=dt.UTC) if message.HasField(field) else None


def _error(message: Any) -> ErrorInfo | None:
    return (
        ErrorInfo(message.error_info.message, code=message.error_info.code) if message.HasField("error_info") else None
    )


def _record(action: Any, now: dt.datetime) -> ActionRecord:
    run, status, metadata = action.id.run, action.status, action.metadata
    return ActionRecord(
        id=ActionId(run.org, run.project, run.domain, run.name, action.id.name),
        parent=metadata.parent,
        name=metadata.funtion_name,
        created_by=metadata.executed_by.user.id.subject,
        source=metadata.source,
        phase=ActionPhase(status.phase),
        attempts=max(status.attempts, 1),
        cache_status=CacheStatus(status.cache_status),
        created_at=_time(status, "start_time") or now,
        ended_at=_time(status, "end_time"),
    )


def _history(details: Any, now: dt.datetime) -> History:
    record, attempts = _record(details, now), [_attempt(each) for each in details.attempts]
    record.error, record.abort_reason = _error(details), details.abort_info.reason
    record.aborted_by = details.abort_info.aborted_by.user.id.subject
    events = attempts[-1].reasons if attempts else []
    if events and (restart := _RESTART.fullmatch(events[-1].message)):
        # The wire format has the record's wait reason as one more event.
        events[-1] = msgspec.structs.replace(events[-1], data=SystemFailure("", "", float(restart[1])))
        record.wait_reason, record.attempts = events[-1].message, attempts[-1].attempt
    return History(record, attempts)


def _attempt(attempt: Any) -> AttemptRecord:
    started = _time(attempt, "start_time")
    return AttemptRecord(
        attempt=attempt.attempt,
        started_at=started,
        ended_at=_time(attempt, "end_time"),
        error=_error(attempt),
        logs_available=attempt.logs_available,
        transitions=[
            PhaseSpan(ActionPhase(step.phase), at)
            for step in attempt.phase_transitions
            if (at := _time(step, "start_time"))
        ],
        reasons=[
            Reason(e.message, _time(e, "occurred_at") or started or _EPOCH, e.type == 2, decode_message(e.message))
            for e in attempt.cluster_events
        ],
    )
