"""What an ended attempt of an SDK task has come to, read from what it left in the storage."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec

from wingbeat.execution import TaskExecutionContext
from wingbeat.machine import ProcessStatus
from wingbeat.machine.sandbox.hints import with_sandbox_hint
from wingbeat.plugins.common.classify import (
    NO_SPACE,
    SHUTDOWN,
    TAIL_LINES,
    Outcome,
    broke_with_supervisor,
    classify_exit,
    disk_full,
    read_error_document,
)
from wingbeat.plugins.common.traceback import SEARCHED_LINES, last_traceback
from wingbeat.plugins.process.specs import enforced_memory_limit
from wingbeat.plugins.protocol import Transition
from wingbeat.resources import ActionId, ErrorInfo, ErrorKind, PluginPhase
from wingbeat.storage import Storage
from wingbeat.storage.readonly import set_raw_data_writable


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

    async def transition(self, context: TaskExecutionContext, status: ProcessStatus) -> Transition:
        """The attempt's end, for the engine."""
        paths = context.paths
        # A link of the task's that leads out of the storage is nothing that it has stored.
        files = await self._storage.existing(paths.error, paths.outputs, paths.report)
        outcome = await self._told_by(files, context, status)
        if outcome is None:
            tail = await self._log_tail(self._log_path(context.id, context.attempt), TAIL_LINES)
            limit = enforced_memory_limit(context) if status.out_of_memory else 0
            outcome = classify_exit(status, memory_limit=limit, tail=tail)
        if status.sandboxed and outcome.error is not None:
            message = with_sandbox_hint(outcome.error.message, self._storage.base_uri)
            error = msgspec.structs.replace(outcome.error, message=message)
            outcome = msgspec.structs.replace(outcome, error=error)
        return ended(context, outcome, status, paths.report if paths.report in files else "")

    async def left(self, context: TaskExecutionContext, status: ProcessStatus) -> Outcome | None:
        """What its files say; None when it has left none."""
        files = await self._storage.existing(context.paths.error, context.paths.outputs)
        return await self._told_by(files, context, status)

    async def _told_by(self, files: set[str], context: TaskExecutionContext, status: ProcessStatus) -> Outcome | None:
        path = self._log_path(context.id, context.attempt)
        if status.killed == SHUTDOWN and context.paths.outputs not in files:
            # Whatever it says of its end, the end was ours.
            return classify_exit(status, memory_limit=0, tail=[])
        if context.paths.error in files:
            try:
                outcome = read_error_document(await self._storage.get(context.paths.error, limit=16 * 2**20))
            except ValueError as error:
                return Outcome(
                    error=ErrorInfo(message=str(error), code="ErrorFileTooLarge", kind=ErrorKind.USER), retryable=True
                )
            if status.disk_full and outcome.error is not None and NO_SPACE in outcome.error.message:
                return disk_full()
            if broke_with_supervisor(status, outcome):
                tail = await self._log_tail(path, TAIL_LINES)
                return classify_exit(status, memory_limit=0, tail=tail)
            if outcome.error is None or outcome.error.kind != ErrorKind.USER:
                return outcome
            found = last_traceback(await self._log_tail(path, SEARCHED_LINES))
            return Outcome(error=msgspec.structs.replace(outcome.error, traceback=found), retryable=outcome.retryable)
        return Outcome() if context.paths.outputs in files else None

    async def clear(self, context: TaskExecutionContext) -> None:
        """Remove what an interrupted launch of this attempt has left: it is not the next one's outcome."""
        for uri in (context.paths.error, context.paths.outputs, context.paths.report):
            await self._storage.delete_prefix(uri)
        if context.paths.raw_data.startswith("/"):
            await asyncio.to_thread(set_raw_data_writable, Path(context.paths.raw_data), True)


def ended(context: TaskExecutionContext, outcome: Outcome, status: ProcessStatus, report_uri: str = "") -> Transition:
    """An outcome as a transition."""
    if outcome.error is None:
        return Transition(
            phase=PluginPhase.SUCCESS,
            occurred_at=status.ended_at,
            output_uri=context.paths.prefix,
            report_uri=report_uri,
            logs_available=True,
        )
    return Transition(
        phase=PluginPhase.RETRYABLE_FAILURE if outcome.retryable else PluginPhase.PERMANENT_FAILURE,
        occurred_at=status.ended_at,
        error=outcome.error,
        report_uri=report_uri,
        logs_available=True,
    )
