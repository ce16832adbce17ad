"""The engine's calls to plugins, with their timeouts and error handling."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import os
import traceback
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import structlog

from wingbeat.common.crashpoints import crash_point
from wingbeat.engine.call_timeout import CallTimedOut, CallTimeout
from wingbeat.engine.checkpoints import RETRY_SECONDS, newest_checkpoint, resuming_from
from wingbeat.engine.facts import parse_template
from wingbeat.engine.masking import RunSecrets, declare_secrets, mask_stored_error, masked_report
from wingbeat.engine.state import EngineState, read_state
from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins import BasePlugin, PermanentPluginError, PluginRegistry, Transition
from wingbeat.plugins.attempt.memory import memory_retry
from wingbeat.plugins.attempt.results import announce_abort, masked
from wingbeat.plugins.validation import validated
from wingbeat.resources import ActionId, ErrorInfo, ErrorKind, PluginPhase, Reason, TaskAction
from wingbeat.storage import Storage, StorageUnavailable
from wingbeat.storage.protocol import is_outage, with_answer
from wingbeat.storage.readonly import set_raw_data_writable

log = structlog.get_logger("wingbeat.engine")

_T = TypeVar("_T")
ContextBuilder = Callable[[TaskAction, EngineState, Any, dt.datetime], TaskExecutionContext]
"""Raises BadOutputBase."""
Mask = Callable[[TaskExecutionContext], Coroutine[Any, Any, Callable[[str], str]]]
"""Gives a function that hides an attempt's secrets in a text."""


class Workload(msgspec.Struct):
    """What runs for one attempt: its plugin, and the context that the plugin is called with."""

    plugin: BasePlugin
    context: TaskExecutionContext

    async def finalize(self) -> None:
        """Free what the ended attempt holds. A failure leaves something behind, but the outcome stands."""
        crash_point("finalize.before")
        try:
            await self.plugin.finalize(self.context)
        except Exception:
            id = self.context.id
            log.exception("clean-up failed", run=id.run, action=id.action, attempt=self.context.attempt)

    async def protect_raw_data(self, transition: Transition) -> None:
        """Make a finished attempt's files read-only before its result is visible. After a system failure the attempt
        starts again in the same folder."""
        error, folder = transition.error, self.context.paths.raw_data.removeprefix("file://")
        finished = transition.phase is PluginPhase.SUCCESS or (error is not None and error.kind != ErrorKind.SYSTEM)
        # Most tasks store nothing, and a stat costs less than a thread.
        if finished and folder.startswith("/") and os.access(folder, os.F_OK):
            await asyncio.to_thread(set_raw_data_writable, Path(folder), False)


class Workloads:
    """Finds an action's plugin, builds its context, and calls it with a timeout.

    `handle` returns a valid transition whatever the plugin returns or raises. Nothing here is stored: a new engine
    only reports a current outage of the storage once more."""

    def __init__(
        self,
        registry: PluginRegistry,
        context: ContextBuilder,
        timeout: float,
        kill_timeout: float,
        mask: Mask | None = None,
        storage: Storage | None = None,
        run_secrets: RunSecrets | None = None,
    ) -> None:
        self._run_secrets = run_secrets
        self.registry, self._context, self._mask = registry, context, mask
        self._timeout, self._kill_timeout = CallTimeout(timeout), kill_timeout
        self._storage = storage
        self._outages: dict[ActionId, str] = {}
        """What was last reported of an outage of the storage, so that each try adds no event."""

    def plugin_of(self, action: TaskAction, state: EngineState) -> BasePlugin | None:
        return None if action.is_condition else self.registry.for_action(action, state.plugin)

    def of(self, action: TaskAction, state: EngineState, now: dt.datetime) -> Workload | None:
        """None if no plugin handles the action. Raises ValueError for an invalid template or output base."""
        plugin = self.plugin_of(action, state)
        if plugin is None:
            return None
        template = parse_template(action.spec.task_template)
        if state.memory_raises and (memory := memory_retry(action)):
            template = memory.apply(template, state.memory_raises)
        context = self._context(action, state, template, now)
        return Workload(plugin, resuming_from(context, state.checkpoint))

    def context_of(self, action: TaskAction, now: dt.datetime) -> TaskExecutionContext | None:
        """None if the action is invalid, which its first reconcile reports."""
        with contextlib.suppress(ValueError):
            return workload.context if (workload := self.of(action, read_state(action), now)) else None
        return None

    def resume(self, action: TaskAction, now: dt.datetime) -> None:
        plugin = self.plugin_of(action, state := read_state(action))
        if plugin is not None and state.suspended is None and (context := self.context_of(action, now)):
            with contextlib.suppress(ValueError):
                plugin.resume(context)

    async def handle(self, workload: Workload) -> Transition:
        """The plugin's report, with the secrets of the run masked in its error and reasons. Without a control plane,
        only the task's own are known. Raises if those of the run cannot be read."""
        context, secrets = workload.context, self._run_secrets
        reported = self._outages.pop(context.id, "")
        if secrets is None:
            return await self._call_plugin(workload, reported, str)
        run_mask = await declare_secrets(secrets, context)
        transition = await self._call_plugin(workload, reported, run_mask.text)
        try:
            return await masked_report(secrets, self._storage, context, transition)
        except StorageUnavailable as error:
            if is_outage(error):
                return self._wait_for_storage(context, error, reported)
            log.warning("cannot mask an error file", run=context.id.run, action=context.id.action, error=str(error))
            return await masked_report(secrets, None, context, transition)

    async def _call_plugin(self, workload: Workload, reported: str, run_mask: Callable[[str], str]) -> Transition:
        """An exception of the plugin is a failure like any other, unless it is an outage of the storage."""
        plugin, context = workload.plugin, workload.context
        try:
            transition = validated(plugin.id, await self._with_timeout(plugin.handle(context)))
        except PermanentPluginError as error:
            info = ErrorInfo(error.message, code=error.code, kind=ErrorKind.USER)
            transition = Transition(phase=PluginPhase.PERMANENT_FAILURE, error=info)
        except Exception as error:
            if isinstance(error, StorageUnavailable) and is_outage(error):
                return self._wait_for_storage(context, error, reported)
            # An exception may quote anything, so its text is left out if it cannot be masked.
            mask = await self._masking(context) or (lambda _: "(not shown: the task's secrets cannot be read)")
            shown = mask("".join(traceback.format_exception(error)).rstrip())
            log.warning("plugin failed", run=context.id.run, action=context.id.action, exception=run_mask(shown))
            message = f"{type(error).__name__}: {mask(str(error))}"
            if isinstance(error, CallTimedOut):
                message = f"plugin {plugin.id} timed out after {self._timeout.seconds:g} s"
            info = ErrorInfo(message, code="PluginError", kind=ErrorKind.SYSTEM)
            return Transition(phase=PluginPhase.RETRYABLE_FAILURE, error=info)
        if transition.error is None and not ((transition.reason or transition.reasons) and plugin.has_foreign_text):
            return transition
        hide = await self._masking(context)
        return transition if hide is None else masked(transition, hide)

    def _wait_for_storage(self, context: TaskExecutionContext, error: StorageUnavailable, reported: str) -> Transition:
        """Keep the phase and try again. A relaunch would not help, and would discard the work of a finished task."""
        reason = self._outages[context.id] = with_answer("the storage is unavailable", error.answer)
        if not context.state:
            return Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=reason, check_after=RETRY_SECONDS)
        events = () if reason == reported else (Reason(reason, context.now, warning=True),)
        return Transition(phase=PluginPhase.UNDEFINED, reason=reason, reasons=events, check_after=RETRY_SECONDS)

    async def _masking(self, context: TaskExecutionContext) -> Callable[[str], str] | None:
        """None if the task's secrets cannot be read."""
        if self._mask is None or not context.template.security_context.secrets:
            return str
        try:
            return await self._with_timeout(self._mask(context))
        except Exception:
            return None

    async def abort(self, workload: Workload) -> None:
        self._outages.pop(workload.context.id, None)
        if self._storage is not None and workload.context.state:  # Most actions without one have not started.
            await announce_abort(self._storage, workload.context)
        await asyncio.wait_for(workload.plugin.abort(workload.context), self._kill_timeout)
        if self._run_secrets is not None and workload.context.state:  # It may have raised while it was terminated.
            with contextlib.suppress(StorageUnavailable):
                await mask_stored_error(self._run_secrets, self._storage, workload.context)

    async def time_out(self, workload: Workload, seen: Transition) -> Transition:
        """Abort a launch whose timeout has expired. A result that it had stored before that counts. Any other end is
        the abort's doing, and is reported as RUNNING, so that the timeout decides."""
        workload.context.timed_out = True
        await self.abort(workload)
        last = seen if seen.phase is PluginPhase.SUCCESS else await self.handle(workload)
        if last.phase is PluginPhase.SUCCESS and last.finished_first:
            return last
        return seen if seen.phase is PluginPhase.RUNNING else Transition(phase=PluginPhase.RUNNING)

    async def find_checkpoint(self, workload: Workload, storage: Storage) -> int | None:
        """Point the workload at the newest checkpoint, and return its attempt. Raises StorageUnavailable."""
        try:
            async with asyncio.timeout(self._timeout.seconds):
                found = await newest_checkpoint(storage, workload.context)
        except TimeoutError:
            raise StorageUnavailable(f"no response within {self._timeout.seconds:g} s", answer="timed out") from None
        workload.context = resuming_from(workload.context, found)
        return found

    def _with_timeout(self, call: Coroutine[Any, Any, _T]) -> Coroutine[Any, Any, _T]:
        task = asyncio.current_task()
        assert task is not None
        return self._timeout.wait(call, task)
