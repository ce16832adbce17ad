"""Tasks as processes on this machine: the plugin behind a laptop, a VM or an HPC node."""

from __future__ import annotations

import errno
from collections.abc import Iterable
from typing import Any

import msgspec

from wingbeat.execution import TaskExecutionContext
from wingbeat.execution.debugging import EDITOR_READY
from wingbeat.machine import APP_TOKEN, SHARED, LaunchError, Machine, ProcessState, ProcessStatus
from wingbeat.machine.system.processes import boot_id
from wingbeat.plugins.attempt.outcome import exit_outcome
from wingbeat.plugins.attempt.pods import pod_of, with_container
from wingbeat.plugins.base import BasePlugin
from wingbeat.plugins.common.secrets import Secrets
from wingbeat.plugins.common.tokens import launch_token
from wingbeat.plugins.process import editor
from wingbeat.plugins.process.frameworks import TASK_TYPES, LocalJob, local_job
from wingbeat.plugins.process.places import Pending
from wingbeat.plugins.process.results import SHUTDOWN, Results, ended, exit_of
from wingbeat.plugins.process.specs import ProcessSettings, Specs, check_command
from wingbeat.plugins.protocol import PermanentPluginError, Transition
from wingbeat.resources import PluginPhase, Reason
from wingbeat.resources.event_data import Editor, Usage
from wingbeat.storage import Storage

STATE_VERSION = 1
RECHECK_SECONDS = 2.0
"""Seconds until a launch is tried again for which the computer lacked something."""
BUILD_RECHECK_SECONDS = 30.0
"""The same for one whose environment is being built. The end of the build wakes it; this is for what is forgotten."""
_NOT_NOW = (errno.ENOSPC, errno.EDQUOT, errno.EMFILE, errno.ENFILE, errno.EAGAIN, errno.ENOMEM)


class ProcessPlugin(BasePlugin):
    """One process (and all that it starts) for each attempt.

    The state is the token of the launch: persisted first, launched in the next round, looked up by it ever after.
    It also names the boot in which the token may be launched, so the launch's own files need not survive a power loss.
    """

    id = "process"
    task_types: tuple[str, ...] = ("python", "python-task", "container", "actor", "sandboxed-python")
    state_version = STATE_VERSION
    lookahead = 256
    uses_machine = True

    def __init__(self, machine: Machine, storage: Storage, secrets: Secrets, settings: ProcessSettings) -> None:
        self._machine = machine
        self._settings = settings
        # A subclass is another plugin: it serves the types that it names, in its own way.
        self.fallback_types = (*TASK_TYPES, "*") if type(self) is ProcessPlugin else ()
        self._specs = Specs(settings, secrets, frameworks=bool(self.fallback_types), root=storage.base_uri)
        self._results = Results(storage, settings.log_path, settings.log_tail)

    # -- the protocol ------------------------------------------------------------------------------------------------

    async def handle(self, context: TaskExecutionContext) -> Transition:
        token = _token_of(context.state)
        if not token:
            unknown, allocated = self._unknown_type(context), self._settings.allocates
            port = self._editor_port(context)
            check_command(context, editor=bool(port))
            if context.generation:
                # Nothing of this attempt runs now. What an interrupted launch of it left is not this one's outcome.
                await self._results.clear(context)
            return Transition(
                phase=PluginPhase.QUEUED,
                reason="accepted",
                state={"v": self.state_version, "token": launch_token(context), "boot": boot_id()}
                | ({"editor": port} if port else {}),
                again=True,
                reasons=unknown + differences(context, frameworks=bool(self.fallback_types), allocated=allocated),
            )
        status = await self._machine.observe(token)
        said: tuple[Reason, ...] = ()
        state = context.state or {}
        if status.state is ProcessState.UNKNOWN and state.get("boot", boot_id()) != boot_id():
            return _lost_in_reboot(context)
        if status.state is ProcessState.UNKNOWN and context.paused:
            return Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=context.paused)
        if status.state is ProcessState.UNKNOWN:
            context = with_container(context)
            try:
                place = await self._settings.places.find(context.id, context.template, token)
                if isinstance(place, Pending):
                    return Transition(
                        phase=PluginPhase.WAITING_FOR_RESOURCES, reason=place.reason, check_after=BUILD_RECHECK_SECONDS
                    )
                said = (Reason(place.reason, context.now),) if place.reason else ()
                spec = await self._specs.spec(context, token, place)
                # A state of an earlier release has no boot, and relies on the request file.
                await self._machine.launch(msgspec.structs.replace(spec, durable="boot" not in state))
            except LaunchError as error:
                raise PermanentPluginError(error.code, error.message) from error
            except OSError as error:
                if error.errno not in _NOT_NOW:
                    raise
                return Transition(
                    phase=PluginPhase.WAITING_FOR_RESOURCES,
                    reason=f"cannot be started now: {error.strerror}",
                    check_after=RECHECK_SECONDS,
                )
            status = await self._machine.observe(token)
        transition = await self._seen(context, status)
        state = transition.state or state
        if status.started_at and status.imports != state.get("imports", ""):
            at = (status.ended_at or context.now) if state.get("imports") else status.started_at
            news = status.imports.removeprefix(f"{state.get('imports')}; ")
            said += (Reason(news, at),) if news else ()
            state = {**state, "imports": status.imports}
        if warnings := status.warnings[state.get("warnings", 0) :]:
            said += tuple(Reason(warning, status.ended_at or context.now, warning=True) for warning in warnings)
            state = {**state, "warnings": len(status.warnings)}
        if (port := state.get("editor", 0)) and status.state is ProcessState.RUNNING and not state.get("editing"):
            if await editor.responds(port):
                said += (Reason(EDITOR_READY, context.now, data=Editor(f"127.0.0.1:{port}")),)
                state = {**state, "editing": True}
            else:
                transition = msgspec.structs.replace(transition, check_after=editor.POLL_SECONDS)
        if state != (context.state or {}):
            transition = msgspec.structs.replace(transition, state=state)
        if status.ended_at and status.max_rss and self._settings.report_usage:
            usage = Usage(status.max_rss, status.cpu_seconds)
            said += (Reason(usage.event, status.ended_at, data=usage),)
        return msgspec.structs.replace(transition, reasons=said + transition.reasons) if said else transition

    def _editor_port(self, context: TaskExecutionContext) -> int:
        """0 unless it is a debug session whose command is the SDK's own, which our patch of the editor reaches."""
        if self._settings.free_port is None or not editor.wants_editor(context) or local_job(context.template):
            return 0
        return self._settings.free_port() if self._specs.arguments(context)[:1] == ("a0",) else 0

    def _job(self, context: TaskExecutionContext) -> LocalJob | None:
        return local_job(context.template, allocated=self._settings.allocates) if self.fallback_types else None

    def _unknown_type(self, context: TaskExecutionContext) -> tuple[Reason, ...]:
        """The warning for a type that no plugin serves. Raises PermanentPluginError if it cannot be a plain task."""
        kind = context.template.type
        if "*" not in self.fallback_types or kind in (*self.task_types, *self.fallback_types) or self._job(context):
            return ()
        problem, container = f"no plugin or connector handles task type {kind!r}", pod_of(context.template).container
        why = ""
        if "meta" in (context.state or {}):  # created by a connector that is no longer configured
            why = "a connector has already started its job"
        elif not (container.command or container.args):
            why = "the task has no command to run"
        elif context.template.custom.fields:
            why = "a plain task would ignore its plugin_config"
        if why:
            raise PermanentPluginError(
                "PluginNotFound",
                f"{problem}, and {why}. Install its plugin, or start its connector (c0 --modules MODULE) and use the "
                "server option --connectors http://127.0.0.1:8000",
            )
        return (Reason(f"{problem}: it runs as a plain task, in one process", context.now, warning=True),)

    async def _seen(self, context: TaskExecutionContext, status: ProcessStatus) -> Transition:
        """What the state of its process means for the action."""
        match status.state:
            case ProcessState.WAITING:
                return Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=status.reason)
            case ProcessState.STARTING:
                return Transition(phase=PluginPhase.INITIALIZING, reason=status.reason or "starting the process")
            case ProcessState.RUNNING:
                return Transition(
                    phase=PluginPhase.RUNNING,
                    reason=status.reason or f"running as process {status.pid}",
                    occurred_at=status.started_at,
                    logs_available=True,
                )
            case ProcessState.UNKNOWN:
                return Transition(phase=PluginPhase.QUEUED, reason="launching", check_after=1.0)
        return await self._results.transition(context, status, job=self._job(context))

    async def abort(self, context: TaskExecutionContext) -> None:
        token = _token_of(context.state)
        if token:
            await self._machine.kill(token, why="timeout" if context.timed_out else "abort", grace=self._settings.grace)

    async def finalize(self, context: TaskExecutionContext) -> None:
        token = _token_of(context.state)
        if token:
            await self._machine.forget(token)
            await self._settings.places.release(token)

    async def tokens(self) -> list[str]:
        """Every launch of an attempt that anything is kept of: of its process, or for it."""
        tokens = {*await self._machine.tokens(), *await self._settings.places.held()}
        return sorted(token for token in tokens if not token.startswith((APP_TOKEN, SHARED)))

    async def sweep(self, tokens: Iterable[str], live: Iterable[dict[str, Any] | None]) -> int:
        """End and forget those of `tokens` that are in none of the `live` states: their actions have ended or gone on
        to another launch, and the server that knew it died before it had cleaned up. Returns how many."""
        stale = {*tokens} - {_token_of(state) for state in live}
        for token in stale:
            await self._machine.kill(token, why="superseded", grace=self._settings.grace)
            await self._machine.forget(token)
            await self._settings.places.release(token)
        return len(stale)


def differences(
    context: TaskExecutionContext, *, frameworks: bool = False, allocated: bool = False
) -> tuple[Reason, ...]:
    """Events that say how this attempt differs from one on a cluster."""
    job = local_job(context.template, allocated=allocated) if frameworks else None
    where = "in a batch job" if job and job.nodes else "on one machine"
    events = [Reason(job.summary, context.now)] if job else []
    for what, ignored in (
        ("pod template", pod_of(context.template).ignored),
        ("plugin configuration", job.ignored if job else []),
    ):
        if ignored:
            message = f"{what}: ignored {where}: {', '.join(dict.fromkeys(ignored))}"
            events.append(Reason(message, context.now, warning=True))
    return tuple(events)


def _lost_in_reboot(context: TaskExecutionContext) -> Transition:
    """It may have started, and what it wrote may be as incomplete as its launch files. Only an attempt that is known
    to have run is charged a system failure."""
    ran = context.action.status.plugin_phase == PluginPhase.RUNNING.wire_name
    reason = "the machine was restarted or replaced"
    status = ProcessStatus(state=ProcessState.LOST, reason=reason, killed="" if ran else SHUTDOWN)
    return ended(context, exit_outcome(exit_of(status)), status)


def _token_of(state: dict[str, Any] | None) -> str:
    return str((state or {}).get("token", ""))
