"""The released way to read what an attempt's files say."""

from __future__ import annotations

from wingbeat._legacy.members import member_of
from wingbeat.execution import TaskExecutionContext
from wingbeat.machine import ProcessStatus
from wingbeat.plugins.attempt.outcome import Outcome
from wingbeat.plugins.process.results import SHUTDOWN, Results
from wingbeat.resources import PluginPhase


@member_of(Results)
async def left(self: Results, context: TaskExecutionContext, status: ProcessStatus) -> Outcome | None:
    """None if the attempt has left no file."""
    if status.killed != SHUTDOWN and not await self._storage.existing(context.paths.error, context.paths.outputs):
        return None
    transition = await self.transition(context, status)
    return Outcome(transition.error, transition.phase is PluginPhase.RETRYABLE_FAILURE)
