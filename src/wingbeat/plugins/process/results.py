"""Reports the end of a process on this machine to the attempt contract."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

from msgspec.structs import replace

from wingbeat.execution import TaskExecutionContext
from wingbeat.machine import ProcessState, ProcessStatus
from wingbeat.machine.sandbox.hints import with_sandbox_hint
from wingbeat.plugins.attempt.causes import Cause
from wingbeat.plugins.attempt.description import enforced_memory_limit
from wingbeat.plugins.attempt.outcome import Exit, Outcome, exit_outcome
from wingbeat.plugins.attempt.results import as_transition, clear, conclude
from wingbeat.plugins.common.traceback import SEARCHED_LINES, last_traceback
from wingbeat.plugins.process import observing
from wingbeat.plugins.process.frameworks import LocalJob
from wingbeat.plugins.protocol import Transition
from wingbeat.resources import ActionId, ErrorInfo, PluginPhase
from wingbeat.storage import Storage

SHUTDOWN = "shutdown"
"""Why the machine ended a process when the server was told to stop."""


def exit_of(status: ProcessStatus, memory_limit: int = 0) -> Exit:
    """The status of a launch that has ended, for the attempt contract. A `memory_limit` of 0 is none."""
    lost = status.detail if status.cause is Cause.EXITED else ""
    if status.state is ProcessState.LOST:
        lost = status.reason or "its exit status is unknown"
    errors = {"error": _with_short_traceback(status.error), "failure": _with_short_traceback(status.failure)}
    exit = Exit(
        **status.exit_facts() | errors,
        code=status.exit_code,
        memory_limit=None if status.host and not memory_limit else memory_limit,  # A scheduler has default limits.
        lost=lost,
        at=status.ended_at,
        remote=bool(status.host),
    )
    if status.killed == SHUTDOWN:
        return replace(exit, cause=Cause.SERVER_STOPPED, detail="", error_code="")
    if status.killed:
        detail = f"the server terminated the task's process ({status.killed})"
        return replace(exit, cause=Cause.CANCELLED, detail=detail, error_code="ProcessKilled")
    return exit


def scheduler_error(status: ProcessStatus) -> ErrorInfo | None:
    """The error of an app's or a worker's job that its scheduler has refused, terminated or lost."""
    known = status.detail and status.state is ProcessState.EXITED and not status.pid  # A local process has one.
    return status.error or (exit_outcome(replace(exit_of(status), reused=True)).error if known else None)


def _with_short_traceback(error: ErrorInfo | None) -> ErrorInfo | None:
    return error and replace(error, traceback=last_traceback(error.traceback.splitlines(), error.message))


class Results:
    def __init__(
        self,
        storage: Storage,
        log_path: Callable[[ActionId, int], str],
        log_tail: Callable[[str, int], Awaitable[list[str]]],
    ) -> None:
        self._storage = storage
        self._log_path = log_path
        self._log_tail = log_tail

    async def transition(
        self, context: TaskExecutionContext, status: ProcessStatus, *, job: LocalJob | None = None
    ) -> Transition:
        """The attempt's end, for the engine."""
        return await self.conclude(context, status, self.exit(context, status, job))

    def exit(self, context: TaskExecutionContext, status: ProcessStatus, job: LocalJob | None = None) -> Exit:
        own_limit = status.out_of_memory and not (job and job.workers)  # Allocated workers add theirs.
        exit = exit_of(status, enforced_memory_limit(context) if own_limit else 0)
        # Rank 0 stores the outputs, whatever becomes of the others.
        return replace(exit, always_uploads=True) if job and job.nodes and exit.code != 0 else exit

    async def conclude(self, context: TaskExecutionContext, status: ProcessStatus, exit: Exit) -> Transition:
        if status.refused:
            return Transition(phase=PluginPhase.PERMANENT_FAILURE, error=status.error)
        log = partial(self._log_tail, self._log_path(context.id, context.attempt), SEARCHED_LINES)
        transition = await conclude(self._storage, context, exit, log)
        if observing.is_observed(context):
            transition = await self._with_observation(context, transition, log)
        if not status.sandboxed or transition.error is None:
            return transition
        message = with_sandbox_hint(transition.error.message, self._storage.base_uri)
        return replace(transition, error=replace(transition.error, message=message))

    async def _with_observation(
        self, context: TaskExecutionContext, transition: Transition, log: Callable[[], Awaitable[list[str]]]
    ) -> Transition:
        error = transition.error
        if error is not None and any("no new privileges" in line for line in (error.message, *await log())):
            error = replace(error, message=error.message + observing.SETUID_HINT)
        events = await observing.events(self._storage, context)
        return replace(transition, error=error, reasons=events + transition.reasons)

    async def clear(self, context: TaskExecutionContext) -> None:
        await clear(self._storage, context)


def ended(context: TaskExecutionContext, outcome: Outcome, status: ProcessStatus, report_uri: str = "") -> Transition:
    """An outcome as a transition."""
    return as_transition(context, outcome, status.ended_at, report_uri)
