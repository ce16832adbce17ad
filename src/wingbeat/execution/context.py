"""What a plugin sees of one attempt: the task, where its inputs and outputs are, its own state."""

from __future__ import annotations

import datetime as dt
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec

from wingbeat.execution.paths import AttemptPaths
from wingbeat.resources import ActionId, TaskAction
from wingbeat.resources.taskaction import ANNOTATION_DEPTH, ANNOTATION_QUEUE, ANNOTATION_RUN_LIMIT, ANNOTATION_USER


class TaskExecutionContext(msgspec.Struct, kw_only=True):
    """Describes one attempt of one action. `state` is the state that the plugin last returned, or None at the start of
    an attempt. `generation` increases with every launch of the action, after a retry or a system failure."""

    action: TaskAction
    template: Any
    """The parsed `flyteidl2.core.TaskTemplate`."""
    attempt: int
    generation: int
    max_attempts: int
    input_uri: str
    """The full path of `inputs.pb`."""
    paths: AttemptPaths
    run_start_time: dt.datetime
    environment: dict[str, str]
    """The SDK's and the run's environment variables. To run the task's command, use `Attempts.prepare`, which adds
    those of the server."""
    state: dict[str, Any] | None = None
    now: dt.datetime
    memory_raises: int = 0
    """How often the memory in `template` was raised after `OOMKilled`."""
    refresh_paths: Callable[[], Awaitable[AttemptPaths]] | None = None
    """Before a relaunch, returns `paths` with the checkpoint that is the newest now. A plugin whose `abort` returns
    while the task can still save must call it once the task has ended. Raises StorageUnavailable."""
    suspensions: int = 0
    """How many of the earlier launches ended by suspending themselves."""
    replay: bool = False
    """Whether one of them belongs to this attempt."""
    paused: str = ""
    """The wait reason of a pause that covers the action, or of a timeout that expired before its launch. A plugin that
    has not started the work yet starts nothing, and returns this reason with the phase WAITING_FOR_RESOURCES."""
    timed_out: bool = False
    """During `abort`: whether the reason is the task's timeout."""

    @property
    def id(self) -> ActionId:
        return self.action.id

    @property
    def queue(self) -> str:
        """The name of the action's queue; empty if it has none."""
        return self.action.metadata.annotations.get(ANNOTATION_QUEUE, "")

    @property
    def run_limit(self) -> int:
        """The maximum number of the run's actions that may be active at once; 0 is no limit."""
        return int(self.action.metadata.annotations.get(ANNOTATION_RUN_LIMIT, "0"))

    @property
    def user(self) -> str:
        """The authenticated user who started the run, or who deployed its trigger; otherwise empty."""
        return self.action.metadata.annotations.get(ANNOTATION_USER, "")

    @property
    def depth(self) -> int:
        """The action's nesting depth; 0 for the root action."""
        return int(self.action.metadata.annotations.get(ANNOTATION_DEPTH, "0"))
