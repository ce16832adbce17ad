"""The plugin protocol: idempotent, non-blocking, and told apart by what each call may do.

The engine persists the state a plugin returns *before* it calls the plugin again (unless it `can_wait`). That is how
intent comes before effect: a plugin first returns the name of what it is about to launch (with `again=True`), and
launches it in the next call, when that name is durable. After a crash it looks for the thing by that name and never
makes a second one.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated, Any, Protocol

import msgspec

from wingbeat.execution import TaskExecutionContext
from wingbeat.resources import ErrorInfo, PluginPhase, PodRecord, Reason

SERVER_STOPPED = "ServerStopped"
"""Code of an attempt that ended because this server was stopped."""
TAKEN_ALONG = "TakenAlong"
"""Code of an attempt that ended because of another action with which it shared a process."""
PREEMPTED = "Preempted"
"""Code of an attempt that Kueue or Slurm evicted to give its resources to other work."""
NODE_FAILURE = "NodeFailure"
WITHDRAWN = "Withdrawn"
"""Code of a launch that a pause took back while it waited for a node."""
UNCHARGED = frozenset({SERVER_STOPPED, TAKEN_ALONG, PREEMPTED, WITHDRAWN})
"""System failures with these codes say nothing of the action: it starts again and no budget is charged."""


class Waits(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a suspended task waits for."""

    children: tuple[str, ...] = ()
    conditions: tuple[str, ...] = ()
    runs: tuple[tuple[str, str, str, str], ...] = ()
    """The project, domain, run and action of each `wait()`."""
    until: Annotated[dt.datetime, msgspec.Meta(tz=True)] | None = None
    """The end of its first durable sleep."""
    calls: int = 0
    """How many calls the task has made in this attempt."""


class Transition(msgspec.Struct, frozen=True, kw_only=True):
    """The result of `Plugin.handle`: the attempt's phase, the state to persist, and when to reconcile it next."""

    phase: PluginPhase
    version: int = 0
    """Increase it to report an update within the same phase, such as a new reason."""
    reason: str = ""
    error: ErrorInfo | None = None
    occurred_at: dt.datetime | None = None
    """When the attempt entered the phase. The default is the time of this reconcile."""
    state: dict[str, Any] | None = None
    """The new state, or None to keep the old one."""
    again: bool = False
    """Call `handle` again as soon as this transition is persisted."""
    can_wait: bool = False
    """The plugin could observe this transition and its state again if they were lost, so the engine may delay the write
    and coalesce it with the next."""
    check_after: float | None = None
    """Seconds until the next call of `handle`. With None, the plugin must call `services.requeue`."""
    reasons: tuple[Reason, ...] = ()
    output_uri: str = ""
    report_uri: str = ""
    logs_available: bool = False
    pod: PodRecord | None = None
    waits: Waits | None = None
    """With the phase RUNNING: the launch has ended by suspending itself. `Attempts.finish` sets it."""
    uncharged: bool = False
    """With a system failure: it counts toward no limit, whatever its code. `Attempts.finish` sets it."""
    finished_first: bool = False
    """With a success: the outputs are from before the launch was terminated. No other success counts after a timeout.
    `Attempts.finish` sets it."""


class Plugin(Protocol):
    """Runs the attempts of some task types. The engine calls it, and persists its state between calls.

    These are the required members. `BasePlugin` has the optional ones, with their defaults.
    """

    id: str

    @property
    def task_types(self) -> tuple[str, ...]:
        """The task types that this plugin runs by default. `*` matches every type that has no other plugin."""

    state_version: int

    async def handle(self, context: TaskExecutionContext) -> Transition:
        """Reconcile the attempt once: observe it, take at most one idempotent step, and return its status. An exception
        counts as a system failure, except PermanentPluginError, which fails the action without a retry, and an outage
        of the storage, for which the action waits."""

    async def abort(self, context: TaskExecutionContext) -> None:
        """Terminate the attempt's work, and return once it has stopped. Must be idempotent."""

    async def finalize(self, context: TaskExecutionContext) -> None:
        """Release the attempt's resources. Called at the end of every attempt; must be idempotent."""


class PermanentPluginError(Exception):
    """A failure that a retry cannot fix, such as a bad task specification. The client receives `code`."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = str(code)
        self.message = str(message)
