"""Runs a task's function under a `Launch`, and fails the task when its replay must not go on."""

from __future__ import annotations

import asyncio
import contextvars
import os
from collections.abc import Awaitable, Callable
from importlib import import_module
from typing import Any

from ..runtime.cancellation import current as current_execution
from .branches import Owner, restore, start
from .journal import say
from .launch import Launch
from .local_files import folders_of
from .monitor import Monitor
from .order import Order
from .outside_writes import OutsideRemovals, OutsideWrites
from .past import Options, Past
from .paths import Paths
from .reuse import Reuse
from .steps import CURRENT_STEPS, Steps
from .suspension import Waiting
from .threads import RUNNING, check_earlier_launches
from .traces import Traces


class Supervision:
    """Created and run in the task's own asyncio task. Whatever it has started ends with `until_mismatch`."""

    def __init__(self, options: Options, context: Any, controller: Any, task: Any, past: Past) -> None:
        try:
            cwd = os.getcwd()  # noqa: PTH109  Every task pays for it.
        except OSError:  # Another action of the worker has removed it.
            cwd = "."
        self._arguments = options, context, controller, task.name, past, cwd
        self._steps = Steps(context, lambda: self.owner.launch().waiting, is_own_server=options.events)
        self._context, self._task = contextvars.copy_context(), asyncio.current_task()
        self._monitor: Monitor | None = None
        self._writes = OutsideWrites(folders_of(cwd), context) if options.recovering else None
        package = str(getattr(getattr(task, "func", None), "__module__", "")).partition(".")[0]
        self.owner = Owner(lambda: self._context.run(self._build), package)
        self._removals = OutsideRemovals(folders_of(cwd), context, self.owner) if options.generation else None
        if execution := current_execution.get():
            execution.on_cancel.append(self._stop_recording)
        if options.generation and self.owner.launch().sequencer.replaying:
            say("resuming: code outside tasks and traces runs again")
            self.owner.built.attention()
        if options.generation:
            check_earlier_launches(self.owner.built)

    def _build(self) -> Launch:
        launch = Launch(*self._arguments)
        launch.traces, launch.paths, launch.waiting = Traces(launch), Paths(launch), Waiting(launch)
        launch.reuse, launch.steps = Reuse(launch), self._steps
        launch.order = Order(launch.sequencer, launch.options.generation, self._writes)
        self._monitor = Monitor(launch, launch.waiting)
        launch.attention, launch.differences.on_error = self._monitor.wake, self._interrupt
        return launch

    def _stop_recording(self) -> None:
        """A retry must not expect the calls of the clean-up, and those must not wait for a replay."""
        self.owner.launch().close()

    def _interrupt(self) -> None:
        self.owner.built.sequencer.abort()
        if task := self._task:
            task.get_loop().call_soon_threadsafe(lambda: self._task and task.cancel())

    async def until_mismatch(self, body: Callable[[], Awaitable[tuple[Any, Any]]]) -> tuple[Any, Any]:
        """`body` gives the task's outputs and error, and so does this."""
        owner, result = self.owner, None
        tokens = start(owner), CURRENT_STEPS.set(self._steps)
        RUNNING.add(owner)
        try:
            try:
                if owner.built is not None:
                    owner.built.check_failed()
                result = await body()
            except asyncio.CancelledError:
                if owner.built is None or not owner.built.differences.error:
                    raise
                result = {}, None
            finally:
                self._task = None
            if owner.built is not None:
                result = await self._conclude(owner.built, *result)
        finally:
            restore(*tokens)
            self._steps.close()
            RUNNING.discard(owner)
            for watcher in filter(None, (self._writes, self._removals)):
                watcher.close()
            owner.pid, owner.failed = 0, result is None or result[1] is not None
            if self._monitor is not None:
                self._monitor.stop()
                owner.built.close()
        if (launch := owner.built) is not None:
            if owner.failed and launch.options.shared:  # A call may have opened a watch while the SDK closed the first.
                await launch.controller.finalize_parent_action(launch.context.action)
            await launch.differences.flush()
        return result

    async def _conclude(self, launch: Launch, outputs: Any, error: Any) -> tuple[Any, Any]:
        if error is None:
            launch.check_complete()
        elif launch.calls:
            await launch.journal.flush()  # for the retry
        if not (message := launch.differences.error):
            return outputs, error
        say(message)
        # A retry would start the second copies.
        return {}, import_module("flyte.errors").NonRecoverableError(message, code=launch.differences.error_code)
