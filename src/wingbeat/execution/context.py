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
    """Everything about one attempt of one action. `state` is what the plugin last returned, or None at the start of
    an attempt; `generation` grows with every launch of the action, retries and system failures alike."""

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
    """Variables of the contract and of the run; the plugin adds what is its own."""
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
    """The wait reason of a pause that covers the action. A plugin that has a state but has not started the work yet
    starts nothing, and returns this reason with the phase WAITING_FOR_RESOURCES."""

    @property
    def id(self) -> ActionId:
        return self.action.id

    @property
    def queue(self) -> str:
        """The named queue that it waits in; empty for none."""
        return self.action.metadata.annotations.get(ANNOTATION_QUEUE, "")

    @property
    def run_limit(self) -> int:
        """How many actions of the run may be active at once; 0: any number."""
        return int(self.action.metadata.annotations.get(ANNOTATION_RUN_LIMIT, "0"))

    @property
    def user(self) -> str:
        """The authenticated user who started the run, or who deployed its trigger; otherwise empty."""
        return self.action.metadata.annotations.get(ANNOTATION_USER, "")

    @property
    def depth(self) -> int:
        return int(self.action.metadata.annotations.get(ANNOTATION_DEPTH, "0"))
