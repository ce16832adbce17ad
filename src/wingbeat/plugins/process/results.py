"""Reports the end of a process on this machine to the attempt contract."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import msgspec

from wingbeat.execution import TaskExecutionContext
from wingbeat.machine import ProcessState, ProcessStatus
from wingbeat.machine.sandbox.hints import with_sandbox_hint
from wingbeat.plugins.attempt.description import enforced_memory_limit
from wingbeat.plugins.attempt.outcome import TAIL_LINES, Exit, Outcome, exit_outcome
from wingbeat.plugins.attempt.results import as_transition, clear, conclude
from wingbeat.plugins.common.traceback import SEARCHED_LINES, last_traceback
from wingbeat.plugins.process.frameworks import LocalJob
from wingbeat.plugins.protocol import Transition
from wingbeat.resources import ActionId, ErrorInfo, PluginPhase
from wingbeat.storage import Storage

SHUTDOWN = "shutdown"
"""Why the machine ended a process when the server was told to stop."""


def exit_of(status: ProcessStatus, memory_limit: int = 0, error: ErrorInfo | None = None) -> Exit:
    return Exit(
        code=status.exit_code,
        signal=status.signal,
        out_of_memory=status.out_of_memory,
        memory_limit=None if status.host and not memory_limit else memory_limit,  # A scheduler has default limits.
        lost=(status.reason or "its exit status is unknown") if status.state is ProcessState.LOST else "",
        stopped=status.killed == SHUTDOWN,
        disk_full=status.disk_full,
        error=error or status.error,
        at=status.ended_at,
        remote=bool(status.host),
    )


def nodes_outcome(exit: Exit, log: Sequence[str]) -> Outcome:
    """Of a launch that has failed on any of its nodes. Its files, from rank 0, say nothing of the other ranks.
    An `exit.error` without a code only names the rank that the exit is from."""
    error = exit.error
    if error and error.code and not exit.out_of_memory:
        traceback = last_traceback(error.traceback.splitlines())
        return Outcome(msgspec.structs.replace(error, traceback=traceback), error.recoverable is not False)
    # After a kill, the log ends with the connection errors of the other ranks.
    tail = () if exit.signal or exit.out_of_memory else log[-TAIL_LINES:]
    outcome = exit_outcome(msgspec.structs.replace(exit, error=None), tail)
    if error and outcome.error:
        named = msgspec.structs.replace(outcome.error, message=f"{error.message}: {outcome.error.message}")
        return Outcome(named, outcome.retryable)
    return outcome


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
        self,
        context: TaskExecutionContext,
        status: ProcessStatus,
        error: ErrorInfo | None = None,
        shared: bool = False,
        *,
        job: LocalJob | None = None,
    ) -> Transition:
        """The attempt's end, for the engine. `error` and `shared` are as in `Exit`."""
        if status.refused:
            return Transition(phase=PluginPhase.PERMANENT_FAILURE, error=status.error)
        own_limit = status.out_of_memory and not (job and job.workers)  # Allocated workers add theirs.
        exit = exit_of(status, enforced_memory_limit(context) if own_limit else 0, error)
        log = partial(self._log_tail, self._log_path(context.id, context.attempt), SEARCHED_LINES)
        transition = await conclude(self._storage, context, msgspec.structs.replace(exit, shared=shared), log)
        if job and job.nodes and exit.code != 0 and transition.phase is not PluginPhase.RUNNING:
            return as_transition(context, nodes_outcome(exit, await log()), exit.at, transition.report_uri)
        if not status.sandboxed or transition.error is None:
            return transition
        message = with_sandbox_hint(transition.error.message, self._storage.base_uri)
        return msgspec.structs.replace(transition, error=msgspec.structs.replace(transition.error, message=message))

    async def left(self, context: TaskExecutionContext, status: ProcessStatus) -> Outcome | None:
        """What its files say; None when it has left none. Only released callers use it."""
        if status.killed != SHUTDOWN and not await self._storage.existing(context.paths.error, context.paths.outputs):
            return None
        transition = await self.transition(context, status)
        return Outcome(transition.error, transition.phase is PluginPhase.RETRYABLE_FAILURE)

    async def clear(self, context: TaskExecutionContext) -> None:
        await clear(self._storage, context)


def ended(context: TaskExecutionContext, outcome: Outcome, status: ProcessStatus, report_uri: str = "") -> Transition:
    """An outcome as a transition."""
    return as_transition(context, outcome, status.ended_at, report_uri)
