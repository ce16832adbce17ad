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
UNCHARGED = frozenset({SERVER_STOPPED, TAKEN_ALONG, PREEMPTED})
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
    """What a plugin says after one look: the phase, and what the engine should keep and do."""

    phase: PluginPhase
    version: int = 0
    """Distinguishes reports of the same phase (a changed reason, more logs)."""
    reason: str = ""
    error: ErrorInfo | None = None
    occurred_at: dt.datetime | None = None
    """When the phase was reached, if the plugin knows better than the engine's clock."""
    state: dict[str, Any] | None = None
    """The new state, or None to keep the old one."""
    again: bool = False
    """Call again at once, as soon as this is persisted."""
    can_wait: bool = False
    """A plugin that has lost this, and its state, would find it all again by looking. So the engine may keep it in mind
    for a moment, and write it down together with what comes next."""
    check_after: float | None = None
    """Call again after so many seconds even if nothing happens; None trusts the plugin's own wake-ups."""
    reasons: tuple[Reason, ...] = ()
    output_uri: str = ""
    report_uri: str = ""
    logs_available: bool = False
    pod: PodRecord | None = None
    waits: Waits | None = None
    """With the phase RUNNING: the launch has ended by suspending itself. `Attempts.finish` sets it."""


class Plugin(Protocol):
    id: str

    @property
    def task_types(self) -> tuple[str, ...]:
        """Task types this plugin serves by default; `*` serves whatever no other plugin does."""

    state_version: int

    # A plugin may also have `lookahead: int`. Of new actions that are alike (the same run, task, queue and depth) it is
    # then told of so many at a time that do not run yet. For one that starts them in that order anyway, the rest would
    # only cost. Without it, or with 0, it is told of all.
    #
    # And `resume(context)`: called for each attempt of its that is there when an engine starts, before any is handled.
    # For one that counts what is under way.
    #
    # And `uses_machine = True`, if each attempt is one `Machine.launch` and nothing else. That launch then waits for
    # the action's concurrency slot and its resources together, and the engine does not wait for the slot first.
    #
    # And `alternative_to`, the id of another plugin, with `accepts(action, state)`: it takes over the actions of that
    # plugin which it accepts. For an attempt with a state, the answer must not change.

    async def handle(self, context: TaskExecutionContext) -> Transition:
        """Look, do at most one idempotent thing, say how it stands. An exception is a system failure, except
        PermanentPluginError, which ends the action at once."""

    async def abort(self, context: TaskExecutionContext) -> None:
        """End what runs for this attempt. Returns when it is gone. Idempotent."""

    async def finalize(self, context: TaskExecutionContext) -> None:
        """Free what the attempt holds; called at the end of every attempt. Idempotent."""


class PermanentPluginError(Exception):
    """A failure that no retry can mend (a bad task specification). `code` reaches the client."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = str(code)
        self.message = str(message)
