"""Which checkpoint a launch resumes from.

Each attempt saves to one object of its own, which all of its launches share. The newest checkpoint of an action is
therefore that of the highest attempt that has one, which may be the current attempt.
"""

from __future__ import annotations

import msgspec

from wingbeat.engine.state import EngineState
from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins import Transition
from wingbeat.resources import ErrorInfo, ErrorKind, PluginPhase, TaskAction
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage, StorageUnavailable
from wingbeat.storage.protocol import StorageRefusal, with_answer

RETRY_SECONDS = 5.0
"""Until a failed lookup is repeated."""


def needs_lookup(action: TaskAction, state: EngineState) -> bool:
    """Whether a relaunch has yet to start. Flyte's executor counts relaunches only in `system_failures`."""
    if state.replay is not None and state.checkpoint is None:
        return True
    return bool(state.generation or action.status.system_failures) and state.started_at is None


async def newest_checkpoint(storage: Storage, context: TaskExecutionContext) -> int | None:
    """The highest attempt that has saved a checkpoint, or 0. None if the action's outputs are outside `storage`, where
    the server cannot check. Raises StorageUnavailable."""
    try:
        await storage.head(context.paths.checkpoint)
    except OutsideStorage:
        return None
    except ObjectMissing:
        earlier = {context.paths.checkpoint_of(attempt): attempt for attempt in range(1, context.attempt)}
        return max((earlier[uri] for uri in await storage.existing(*earlier)), default=0)
    return context.attempt


def after_failed_lookup(context: TaskExecutionContext, error: StorageUnavailable) -> Transition:
    """An outage is waited out. A refusal is a system failure, so that the action ends if the refusal lasts."""
    if isinstance(error, StorageRefusal):
        message = f"cannot look for a checkpoint: {error}. Check the server's access to the storage"
        info = ErrorInfo(message, code="StorageRefused", kind=ErrorKind.SYSTEM)
        return Transition(phase=PluginPhase.RETRYABLE_FAILURE, error=info)
    reason = f"waiting for the storage, to look for a checkpoint at {context.paths.checkpoint}"
    reason = with_answer(reason, error.answer)
    return Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=reason, check_after=RETRY_SECONDS)


def resuming_from(context: TaskExecutionContext, attempt: int | None) -> TaskExecutionContext:
    """`context` with the result of `newest_checkpoint`. None keeps Flyte's rule: the previous attempt's path."""
    if attempt is None:
        return context
    source = context.paths.checkpoint_of(attempt) if attempt else ""
    return msgspec.structs.replace(context, paths=msgspec.structs.replace(context.paths, previous_checkpoint=source))
