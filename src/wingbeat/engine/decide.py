"""Every rule on phases, attempts, failures, deadlines, back-off and cleanup, as pure functions.

Nothing here reads a clock, a store or a file: `now` and the observation come in, a `Decision` goes out, and the shell
(`controller.py`) carries it out. Rules from outside are those of Flyte's executor; where it loses information (the
error of a retried attempt, timeouts, back-off) these do better with the same shapes on the wire.
"""

from __future__ import annotations

import datetime as dt
import zlib

import msgspec

from wingbeat.engine.caching import CatalogAnswer
from wingbeat.engine.draft import Decision, Draft
from wingbeat.engine.facts import TaskFacts
from wingbeat.engine.state import EngineState, read_state
from wingbeat.engine.status import LONGEST_PAST, action_phase, add_history, set_condition, shortened, show_phase
from wingbeat.engine.suspension import Progress, decide_resume, decide_suspend, resume_at
from wingbeat.engine.timeouts import Timeout, next_limit, overdue
from wingbeat.execution.credentials import redact
from wingbeat.plugins.attempt.memory import memory_retry
from wingbeat.plugins.attempt.outcome import OOM_KILLED
from wingbeat.plugins.protocol import UNCHARGED, WITHDRAWN, Transition
from wingbeat.resources import (
    ActionPhase,
    CacheStatus,
    ErrorInfo,
    ErrorKind,
    ErrorState,
    PluginPhase,
    Reason,
    TaskAction,
    TaskActionStatus,
)
from wingbeat.resources.event_data import CacheHit, Retry, SystemFailure


class Policy(msgspec.Struct, frozen=True):
    """What the operator sets."""

    max_system_failures: int = 3
    """Consecutive ones that are retried; the next one fails the action."""
    max_total_system_failures: int = 20
    """Over the whole life of the action, whatever progress lies between."""
    system_backoff: float = 0.5
    """Seconds before the first relaunch after a system failure; doubles each time."""
    system_backoff_cap: float = 30.0
    abandon_after: float = 600.0
    """Seconds after an abort at which an action goes although what it ran could not be ended."""
    progress_after: float = 60.0
    """A launch that ran this many seconds counts as progress and resets the consecutive count."""
    gather_starts: float = 0.0
    """Seconds for which the news of an attempt that does not run yet may wait for what comes next, to be one write with
    it. For a store where every write costs; only plugins that say `can_wait` are concerned."""
    gather_runs: float = 0.0
    """The same for the news that it runs."""
    gather_queued: float = 0.0
    """A longer delay for a first launch that is still queued, which is the phase that clients already see."""
    ignore_spec_fields: tuple[str, ...] = ()
    """Those of a newer Flyte with which an action runs, although they have no effect."""


def decide_invalid(action: TaskAction, state: EngineState, code: str, message: str, now: dt.datetime) -> Decision:
    """A spec that can never run, or a task type that no plugin serves: failed at once, and told like any failure."""
    draft = Draft(action, state, now)
    set_condition(draft.status, "Progressing", False, code, message, now)
    set_condition(draft.status, "Failed", True, code, message, now)
    add_history(draft.status, "PermanentFailure", message, now)
    draft.status.error_state = ErrorState(code=code, kind=ErrorKind.USER, message=message)
    draft.event(ActionPhase.FAILED, error=ErrorInfo(message=message, code=code, kind=ErrorKind.USER))
    return draft.finish(wait_reason="")


def decide_cache_hit(action: TaskAction, state: EngineState, hit: CatalogAnswer, *, now: dt.datetime) -> Decision:
    """The catalog has the outputs: succeeded, and nothing has to run."""
    draft = Draft(action, state, now)
    draft.state.cache_checked = True
    draft.status.cache_status = CacheStatus.HIT
    draft.status.plugin_phase = PluginPhase.SUCCESS.wire_name
    show_phase(draft.status, PluginPhase.SUCCESS, "cache hit", now)
    message = f"cache hit: reusing the outputs of {hit.source or 'an earlier run'}"
    draft.event(
        ActionPhase.SUCCEEDED,
        output_uri=hit.output_uri,
        report_uri=hit.report_uri,
        cache=CacheStatus.HIT,
        reasons=(Reason(message, now, data=CacheHit(hit.source, hit.key or action.spec.cache_key)),),
    )
    # A server that crashed may have launched it, and not have written that down.
    return draft.finish(wait_reason="", abort=True)


_LIVE = frozenset(PluginPhase) - {
    PluginPhase.SUCCESS,
    PluginPhase.RETRYABLE_FAILURE,
    PluginPhase.PERMANENT_FAILURE,
    PluginPhase.ABORTED,
}


def decide_transition(
    action: TaskAction,
    state: EngineState,
    facts: TaskFacts,
    transition: Transition,
    *,
    cache: CacheStatus,
    policy: Policy,
    now: dt.datetime,
    took: float = 0.0,
) -> Decision:
    """What a plugin's report means for the action. `took`: seconds between the question and `now`."""
    if transition.error is not None:
        said = transition.error
        error = msgspec.structs.replace(
            said,
            message=shortened(redact(said.message)),
            traceback=shortened(redact(said.traceback)),
            code=shortened(said.code, LONGEST_PAST),
        )
        transition = msgspec.structs.replace(transition, error=error)
    if transition.phase is PluginPhase.UNDEFINED:
        # No news: what was last known goes on, and so do its limits.
        transition = msgspec.structs.replace(transition, phase=PluginPhase.of_wire_name(action.status.plugin_phase))
    phase = transition.phase
    if phase in _LIVE:
        timeout = overdue(action, state, facts, phase, now)
        if timeout is not None:
            return _timed_out(action, state, facts, transition, timeout, now=now)
        if transition.waits is not None:
            return decide_suspend(action, state, transition, now=now)
        return _progress(action, state, facts, transition, policy=policy, cache=cache, now=now, took=took)
    if phase is PluginPhase.SUCCESS:
        return _succeeded(action, state, transition, cache=cache, now=now)
    if phase is PluginPhase.ABORTED:
        return _ended_elsewhere(action, state, transition, now=now)
    if phase is PluginPhase.RETRYABLE_FAILURE:
        error = transition.error or ErrorInfo(message="unknown error", code="Unknown", kind=ErrorKind.UNKNOWN)
        if error.kind == ErrorKind.SYSTEM:
            reasons, uncharged = transition.reasons, transition.uncharged
            return decide_system_failure(
                action, state, error, policy=policy, now=now, reasons=reasons, uncharged=uncharged
            )
        return _user_failure(action, state, facts, transition, error, now=now)
    error = transition.error or ErrorInfo(message="unknown error", code="Unknown", kind=ErrorKind.UNKNOWN)
    return _failed(action, state, error, transition=transition, now=now)


def _progress(
    action: TaskAction,
    state: EngineState,
    facts: TaskFacts,
    transition: Transition,
    *,
    policy: Policy,
    cache: CacheStatus,
    now: dt.datetime,
    took: float,
) -> Decision:
    draft = Draft(action, state, now)
    phase = transition.phase
    runs = phase is PluginPhase.RUNNING
    at = transition.occurred_at or now
    draft.state.queued_at = draft.state.queued_at or now
    draft.state.first_queued_at = draft.state.first_queued_at or now
    # The record of an attempt that has run stays RUNNING, so only events show how its relaunch goes.
    relaunching = state.logs_available and state.started_at is None and state.generation >= action.attempt
    if runs and draft.state.started_at is None:
        # What a plugin says may be by the clock as it was before it was set; that must not count as hours of work.
        draft.state.started_at = min(max(at, state.queued_at or at), now)
    if transition.state is not None:
        draft.state.plugin = transition.state
    draft.state.not_before = None
    status = draft.status
    status.cache_status = cache
    if (
        runs
        and status.system_failures
        and draft.state.started_at is not None
        # It ran when the plugin was asked; it may have ended while the answer was on its way.
        and (now - draft.state.started_at).total_seconds() - took >= policy.progress_after
    ):
        status.system_failures = 0
    status.plugin_phase = phase.wire_name
    status.plugin_phase_version = transition.version
    show_phase(status, phase, transition.reason, at)
    shown = action_phase(phase)
    logs = transition.logs_available and not state.logs_available
    draft.state.logs_available = draft.state.logs_available or transition.logs_available
    waiting = shown is ActionPhase.WAITING_FOR_RESOURCES
    told = shown is not state.phase or logs or bool(transition.reasons)
    if waiting and transition.reason != state.reason:
        told = True
    draft.state.reason = transition.reason if waiting else ""
    if told:
        reasons = transition.reasons
        if waiting and transition.reason:
            reasons = (*reasons, Reason(message=transition.reason, occurred_at=at, warning=relaunching))
        elif runs and relaunching:
            reasons = (Reason(message="running again", occurred_at=now), *reasons)
        draft.event(shown, at=at, reasons=reasons, cache=cache, pod=transition.pod)
    deadline = next_limit(draft.state, facts, phase)
    limits = [deadline] if deadline is not None else []
    if transition.check_after is not None:
        limits.append(now + dt.timedelta(seconds=transition.check_after))
    if status.system_failures and runs and draft.state.started_at is not None:
        limits.append(draft.state.started_at + dt.timedelta(seconds=policy.progress_after))
    # That the catalog was asked has to be on record once there is a launch.
    asked = state.cache_checked and not read_state(action).cache_checked
    can_wait = transition.can_wait and not (transition.again or waiting or asked)
    delay = policy.gather_runs if runs else policy.gather_starts
    if phase is PluginPhase.QUEUED and not (
        state.generation or facts.deadline or facts.queued_timeout or transition.reasons
    ):
        delay = max(delay, policy.gather_queued)
    return draft.finish(
        wait_reason=transition.reason if waiting else "",
        again=transition.again,
        wake_at=min(limits) if limits else None,
        can_wait=delay if can_wait else 0.0,
    )


def _succeeded(
    action: TaskAction, state: EngineState, transition: Transition, *, cache: CacheStatus, now: dt.datetime
) -> Decision:
    draft = Draft(action, state, now)
    at = transition.occurred_at or now
    draft.status.system_failures = 0
    draft.status.cache_status = cache
    draft.status.plugin_phase = PluginPhase.SUCCESS.wire_name
    draft.status.plugin_phase_version = transition.version
    draft.state.plugin = None
    draft.state.logs_available = draft.state.logs_available or transition.logs_available
    if draft.state.started_at is None:
        # It came and went between two reconciles: say that it ran, so that every attempt has a start.
        draft.state.started_at = at
    show_phase(draft.status, PluginPhase.SUCCESS, "", at)
    draft.event(
        ActionPhase.SUCCEEDED,
        at=at,
        output_uri=transition.output_uri,
        report_uri=transition.report_uri,
        cache=cache,
        reasons=transition.reasons,
        pod=transition.pod,
    )
    return draft.finish(wait_reason="", finalize=True)


def _ended_elsewhere(action: TaskAction, state: EngineState, transition: Transition, *, now: dt.datetime) -> Decision:
    """Somebody stopped the work where it ran, not here."""
    draft = Draft(action, state, now)
    at = transition.occurred_at or now
    reason = transition.reason or "aborted externally"
    draft.state.plugin = None
    draft.status.plugin_phase = PluginPhase.ABORTED.wire_name
    show_phase(draft.status, PluginPhase.ABORTED, reason, at)
    draft.event(ActionPhase.ABORTED, at=at, abort_reason=reason, reasons=transition.reasons)
    return draft.finish(wait_reason="", finalize=True)


def _failed(
    action: TaskAction,
    state: EngineState,
    error: ErrorInfo,
    *,
    transition: Transition | None,
    now: dt.datetime,
    abort: bool = False,
    reasons: tuple[Reason, ...] = (),
) -> Decision:
    """The end of the action in failure."""
    draft = Draft(action, state, now)
    at = (transition.occurred_at if transition else None) or now
    draft.state.plugin = None
    if transition is not None:
        reasons = (*reasons, *transition.reasons)
        draft.state.logs_available = draft.state.logs_available or transition.logs_available
    draft.status.plugin_phase = PluginPhase.PERMANENT_FAILURE.wire_name
    show_phase(draft.status, PluginPhase.PERMANENT_FAILURE, error.message, at)
    draft.status.error_state = ErrorState(code=error.code, kind=error.kind, message=error.message)
    draft.event(
        ActionPhase.FAILED,
        at=at,
        error=error,
        reasons=reasons,
        report_uri=transition.report_uri if transition else "",
        pod=transition.pod if transition else None,
    )
    return draft.finish(wait_reason="", abort=abort, finalize=True)


def _user_failure(
    action: TaskAction,
    state: EngineState,
    facts: TaskFacts,
    transition: Transition,
    error: ErrorInfo,
    *,
    now: dt.datetime,
) -> Decision:
    if action.attempt >= facts.max_attempts:
        return _failed(action, state, error, transition=transition, now=now)
    return _retry(action, state, facts, error, transition=transition, phase=ActionPhase.FAILED, now=now)


def _retry(
    action: TaskAction,
    state: EngineState,
    facts: TaskFacts,
    error: ErrorInfo,
    *,
    transition: Transition | None,
    phase: ActionPhase,
    now: dt.datetime,
    abort: bool = False,
) -> Decision:
    """End this attempt with its own error on record, and queue the next one in place."""
    draft = Draft(action, state, now)
    failed = action.attempt
    at = (transition.occurred_at if transition else None) or now
    if transition is not None:
        draft.state.logs_available = draft.state.logs_available or transition.logs_available
    draft.event(
        phase,
        at=at,
        final=False,
        error=error,
        reasons=transition.reasons if transition else (),
        report_uri=transition.report_uri if transition else "",
        pod=transition.pod if transition else None,
    )
    status = draft.status
    status.attempts = failed + 1
    status.system_failures = 0
    status.error_state = ErrorState(code=error.code, kind=error.kind, message=error.message)
    _queue_anew(status)
    status.cache_status = CacheStatus.DISABLED
    add_history(status, "RetryableFailure", error.message, now)
    show_phase(status, PluginPhase.QUEUED, "restarting task", now)
    delay = facts.retry_delay(failed, _spread(action, state))
    memory = memory_retry(action) if error.code == OOM_KILLED else None
    more = memory.raised(memory.limit, state.memory_raises + 1) if memory else 0
    raised = memory is not None and more > memory.raised(memory.limit, state.memory_raises)
    draft.state = EngineState(
        memory_raises=state.memory_raises + raised,
        suspensions=state.suspensions,
        generation=state.generation + 1,
        not_before=now + delay if delay else None,
        queued_at=now + delay,
        first_queued_at=state.first_queued_at,
        total_system_failures=state.total_system_failures,
        clock=state.clock,
        clock_jumped=state.clock_jumped,
    )
    retry = Retry(failed + 1, facts.max_attempts, round(delay.total_seconds(), 2))
    word = f"attempt {retry.attempt} of {retry.max_attempts} queued"
    if delay:
        word += f", starting in {retry.delay:.10g} s"
    notes = (Reason(f"memory raised to {more / 2**20:.0f} MiB", now),) if raised else ()
    draft.event(ActionPhase.QUEUED, reasons=(Reason(word, now, data=retry), *notes))
    return draft.finish(
        wait_reason=word if delay else "", abort=abort, finalize=True, again=not delay, wake_at=draft.state.not_before
    )


def decide_system_failure(
    action: TaskAction,
    state: EngineState,
    error: ErrorInfo,
    *,
    policy: Policy,
    now: dt.datetime,
    reasons: tuple[Reason, ...] = (),
    uncharged: bool = False,
) -> Decision:
    """The infrastructure failed, not the task: start afresh within a budget of its own."""
    counts = not uncharged and error.code not in UNCHARGED
    count = action.status.system_failures + counts
    total = state.total_system_failures + counts
    title = f"system failure {count}" if counts else "interrupted"
    line = Reason(message=f"{title}: [{error.code}] {error.message}", occurred_at=now, warning=True)
    if count > policy.max_system_failures or total > policy.max_total_system_failures:
        summary = ErrorInfo(
            code="MaxSystemFailuresExceeded",
            kind=ErrorKind.SYSTEM,
            message=f"gave up after {count} consecutive system failures ({total} in total); the last one was "
            f"[{error.code}] {error.message}",
        )
        decision = _failed(action, state, summary, transition=None, now=now, abort=True, reasons=(*reasons, line))
        status = decision.status
        assert status is not None
        status.system_failures = count
        return decision
    draft = Draft(action, state, now)
    draft.status.system_failures = count
    _queue_anew(draft.status)
    show_phase(draft.status, PluginPhase.QUEUED, line.message, now)
    delay = min(policy.system_backoff * 2 ** max(count - 1, 0), policy.system_backoff_cap) * _spread(action, state)
    draft.state = EngineState(
        generation=state.generation + 1,
        not_before=now + dt.timedelta(seconds=delay),
        queued_at=now + dt.timedelta(seconds=delay),
        # The runtime of a suspended attempt goes on while its relaunch is withdrawn for a pause.
        started_at=state.started_at if error.code == WITHDRAWN and state.replay is not None else None,
        first_queued_at=state.first_queued_at,
        total_system_failures=total,
        memory_raises=state.memory_raises,
        suspensions=state.suspensions,
        replay=state.replay,
        event_version=state.event_version,
        logs_available=state.logs_available,
        cache_checked=state.cache_checked,
        clock=state.clock,
        clock_jumped=state.clock_jumped,
    )
    failure = SystemFailure(error.code, error.message.partition("\n")[0], delay)
    draft.event(ActionPhase.QUEUED, reasons=(*reasons, msgspec.structs.replace(line, data=failure)))
    return draft.finish(
        wait_reason=f"restarting in {delay:.3g} s after a system failure",
        abort=True,
        finalize=True,
        wake_at=draft.state.not_before,
    )


def _queue_anew(status: TaskActionStatus) -> None:
    """The next launch begins with nothing, for Flyte's executor, too: its state is of a resource that was before."""
    status.plugin_phase = PluginPhase.QUEUED.wire_name
    status.plugin_phase_version = 0
    status.plugin_state, status.plugin_state_version = b"", 0


def _spread(action: TaskAction, state: EngineState) -> float:
    """Between 1 and 1.1: what failed together does not come back together. The same for the same launch, so that a
    decision that is made again is the same one."""
    launch = f"{action.metadata.uid}/{action.id}/{state.generation}"
    return 1 + zlib.crc32(launch.encode()) / 2**32 / 10


# -- time ------------------------------------------------------------------------------------------------------------


def decide_wait(action: TaskAction, state: EngineState, facts: TaskFacts, *, now: dt.datetime) -> Decision:
    """Back-off: nothing is launched before its time, and the deadline goes on."""
    timeout = overdue(action, state, facts, PluginPhase.QUEUED, now)
    if timeout is not None:
        return _timed_out(action, state, facts, Transition(phase=PluginPhase.QUEUED), timeout, now=now)
    moments = (state.not_before, next_limit(state, facts, PluginPhase.QUEUED))
    return Decision(wake_at=min(moment for moment in moments if moment is not None))


def decide_suspended(
    action: TaskAction, state: EngineState, facts: TaskFacts, progress: Progress, *, now: dt.datetime
) -> Decision:
    """A suspended action times out like a running one, and resumes when its wait is over."""
    if timeout := overdue(action, state, facts, PluginPhase.RUNNING, now):
        return _timed_out(action, state, facts, Transition(phase=PluginPhase.RUNNING), timeout, now=now)
    due = resume_at(state, progress)
    if due is not None and due <= now:
        return decide_resume(action, state, progress, now=now)
    wake_at = min(filter(None, (due, next_limit(state, facts, PluginPhase.RUNNING))), default=None)
    if state.ended != read_state(action).ended:  # Store that it was finalized, or every restart would repeat that.
        return Draft(action, state, now).finish(wake_at=wake_at)
    return Decision(wake_at=wake_at)


def _timed_out(
    action: TaskAction,
    state: EngineState,
    facts: TaskFacts,
    transition: Transition,
    timeout: Timeout,
    *,
    now: dt.datetime,
) -> Decision:
    error = ErrorInfo(message=timeout.message, code=timeout.code, kind=ErrorKind.USER)
    if timeout.retryable and action.attempt < facts.max_attempts:
        transition = msgspec.structs.replace(transition, occurred_at=now)  # The plugin's is when it began to run.
        return _retry(
            action, state, facts, error, transition=transition, phase=ActionPhase.TIMED_OUT, now=now, abort=True
        )
    draft = Draft(action, state, now)
    draft.state.plugin = None
    draft.status.plugin_phase = PluginPhase.PERMANENT_FAILURE.wire_name
    set_condition(draft.status, "Progressing", False, "TimedOut", timeout.message, now)
    set_condition(draft.status, "Failed", True, "TimedOut", timeout.message, now)
    add_history(draft.status, "TimedOut", timeout.message, now)
    draft.status.error_state = ErrorState(code=error.code, kind=error.kind, message=error.message)
    draft.event(ActionPhase.TIMED_OUT, error=error, reasons=transition.reasons)
    return draft.finish(wait_reason="", abort=True, finalize=True)
