"""Actions for which Flyte's control plane has taken the result of an earlier run. Pure.

Wingbeat's own control plane creates no TaskAction for what it recovers.
"""

from __future__ import annotations

import datetime as dt

from wingbeat.engine.draft import Decision, Draft
from wingbeat.engine.state import EngineState
from wingbeat.engine.status import add_history, set_condition
from wingbeat.resources import ActionPhase, CacheStatus, Reason, TaskAction

REASON = "Recovered"
"""By this reason of the condition `Succeeded`, Flyte tells a recovered action from one that ran."""


def decide_recovered(action: TaskAction, state: EngineState, *, now: dt.datetime) -> Decision:
    """End the action with the result in `spec.recoveredFrom`. Nothing runs, and a condition asks nobody."""
    source = action.spec.recovered_from
    assert source is not None
    draft, message = Draft(action, state, now), f"recovered from run {source.source_run_name}"
    status = draft.status
    status.attempts = max(source.attempts, 1)
    is_known = source.cache_status in set(CacheStatus)
    status.cache_status = source.cache_status if is_known else CacheStatus.DISABLED
    if action.is_condition:
        status.signal_value = source.output
    set_condition(status, "Progressing", False, REASON, message, now)
    set_condition(status, "Succeeded", True, REASON, message, now)
    add_history(status, REASON, message, now)
    draft.event(
        ActionPhase.RECOVERED,
        output_uri=source.output_uri.removesuffix("/outputs.pb"),
        cache=CacheStatus(status.cache_status),
        value=status.signal_value,
        reasons=(Reason(message, now),),
    )
    return draft.finish(wait_reason="")
