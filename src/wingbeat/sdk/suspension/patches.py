"""Connects the SDK's tasks, traces, conditions, runs and durable sleeps to `Calls`, in a task that has opted in.

Pods get this file through `bundle.py`, as `python -c PROGRAM a0 ...`.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import contextvars
import inspect
import os
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable
from importlib import import_module
from typing import Any

from ..needs import resolve, unmet
from .calls import Calls
from .contract import AFTER_VARIABLE, HISTORY_FILE, REPLAY_VARIABLE
from .history import History
from .idleness import adopt_orphans
from .monitor import Monitor, say

_CORE = "flyte._internal.controllers.remote._core:Controller"
_REMOTE = "flyte._internal.controllers.remote._controller:RemoteController"
_RUN_TASK = "flyte._internal.runtime.taskrunner:run_task"
_SLEEP = "flyte.durable._time:durable_sleep.fn"
_CREATE_RUN = "flyteidl2.workflow.run_service_connect:RunServiceClient.create_run"
_WAIT = "flyte.remote._action:Action.wait"
_READ_DICT = "flyte.types._type_engine:DictTransformer.to_python_value"
_RAW_DATA, _TASK_CONTEXT = "flyte.models:RawDataPath", "flyte.models:TaskContext"
NEEDS = (
    f"{_READ_DICT}(lv)",
    f"{_RAW_DATA}.get_random_remote_path",
    f"{_TASK_CONTEXT}.checkpoint.fget",
    f"{_RUN_TASK}(tctx,controller,task)",
    *(f"{_CORE}.{name}(action)" for name in ("submit_and_wait_for_action", "start_action", "wait_for_action")),
    f"{_CORE}.cancel_action",
    f"{_CORE}.get_action(action_id)",
    f"{_CORE}._bg_wait_for_action(action)",
    *(f"{_REMOTE}.{name}" for name in ("_submit", "_submit_task_ref", "wait_for_condition", "record_trace")),
    f"{_REMOTE}.get_action_outputs(_interface,_func)",
    f"{_SLEEP}(seconds)!",
    "flyte.durable._time:sleep_start",
    _CREATE_RUN,
    f"{_WAIT}(self,quiet,wait_for)!",
    "flyte.remote._action:ActionDetails.get_details.aio",
    "flyte._context:Context.is_in_trace",
    "flyte._internal.runtime.io:upload_error(err,output_prefix,recoverable)",
)
TRACE_SYNC_SECONDS = 60.0
"""How long a replay waits for the server to send a recorded trace."""

_key: contextvars.ContextVar[str] = contextvars.ContextVar("wingbeat_call", default="")
"""Of the call in progress, from the inner function that knows its name to the outer one that returns its result."""
_recording_trace = contextvars.ContextVar("wingbeat_recording_trace", default=False)


def install() -> None:
    """Does nothing unless the server has enabled suspension for this launch. Its subprocesses do not inherit that."""
    after, replay = os.environ.pop(AFTER_VARIABLE, ""), bool(os.environ.pop(REPLAY_VARIABLE, ""))
    if not after:
        return None
    if problem := unmet(NEEDS):
        return say(f"not suspended: this version of flyte is not supported: {problem}")

    async def run_task(original: Any, tctx: Any, controller: Any, task: Any, *args: Any, **kwargs: Any) -> Any:
        if not isinstance(controller, resolve(_CORE)):
            say("not suspended: it does not use the SDK's Python controller")
            return await original(tctx, controller, task, *args, **kwargs)
        prefix = tctx.output_path.rstrip("/")
        calls = Calls(await _load_history(prefix) if replay else History())
        _Hooks(calls).install()
        adopt_orphans()
        monitor = Monitor(calls, controller, task=task.name, prefix=prefix, after=float(after))
        run = contextvars.copy_context().run
        threading.Thread(target=run, args=(monitor.run,), name="wingbeat-suspension", daemon=True).start()
        try:
            outputs, error = await original(tctx, controller, task, *args, **kwargs)
            if calls.error or (error is None and calls.history.replaying):
                await calls.fail(calls.history.omission())
            return outputs, error
        finally:
            monitor.stopped = True

    _wrap(_READ_DICT, _read_dict)
    return _wrap(_RUN_TASK, run_task)


async def _read_dict(original: Any, transformer: Any, lv: Any, *args: Any, **kwargs: Any) -> Any:
    """Protobuf orders a map differently in each interpreter, and a replay must see the same order."""
    value = await original(transformer, lv, *args, **kwargs)
    return {key: value[key] for key in sorted(value)} if lv.HasField("map") and type(value) is dict else value


async def _load_history(prefix: str) -> History:
    say("resuming: code outside tasks and traces runs again")
    try:
        stream = import_module("flyte.storage").get_stream(f"{prefix}/{HISTORY_FILE}")
        return History(b"".join([chunk async for chunk in stream]))
    except Exception as error:
        message = f"the calls that the task made before its suspension cannot be read from {prefix}: {error}"
        raise import_module("flyte.errors").RuntimeSystemError("ReplayUnavailable", message) from error


def _wrap(need: str, hook: Callable[..., Any], *, applies: Callable[[], bool] = lambda: True) -> None:
    """Replace a coroutine function by `hook`, which gets the original as its first argument."""
    original, cut = resolve(need), max(need.rfind("."), need.rfind(":"))

    async def patched(*args: Any, **kwargs: Any) -> Any:
        return await (hook(original, *args, **kwargs) if applies() else original(*args, **kwargs))

    setattr(resolve(need[:cut]), need[cut + 1 :], patched)


class _Hooks:
    def __init__(self, calls: Calls) -> None:
        self._calls, self._pid = calls, os.getpid()
        self._context = import_module("flyte._context").internal_ctx

    def install(self) -> None:
        recorded = {
            **{f"{_REMOTE}.{name}": self.returning for name in ("_submit", "_submit_task_ref", "wait_for_condition")},
            f"{_CORE}.submit_and_wait_for_action": self.submit,
            f"{_CORE}.start_action": self.create_condition,
            f"{_CORE}.wait_for_action": self.wait_for_condition,
            f"{_CORE}.get_action": self.find_trace,
            f"{_REMOTE}.get_action_outputs": self.begin_trace,
            f"{_REMOTE}.record_trace": self.end_trace,
            _SLEEP: self.sleep,
            _CREATE_RUN: self.create_run,
            _WAIT: self.wait_for_run,
        }
        for name in ("submit_and_wait_for_action", "start_action", "wait_for_action", "get_action", "cancel_action"):
            _wrap(f"{_CORE}.{name}", self.request)
        _wrap(f"{_CORE}._bg_wait_for_action", self.wait_for_action)
        for need, hook in recorded.items():
            _wrap(need, hook, applies=self._is_replayed)
        raw_data, context = resolve(_RAW_DATA), resolve(_TASK_CONTEXT)
        raw_data.get_random_remote_path = self._unrepeatable(
            raw_data.get_random_remote_path,
            "it has stored a file or data frame, which a replay would store again; store it in a trace or a child, "
            "and pass frames on as flyte.io.DataFrame",
        )
        context.checkpoint = property(
            self._unrepeatable(context.checkpoint.fget, "it uses a checkpoint, from which a replay would continue")
        )

    def _unrepeatable(self, original: Callable[..., Any], reason: str) -> Callable[..., Any]:
        def patched(*args: Any, **kwargs: Any) -> Any:
            if self._is_replayed() and not _recording_trace.get():
                self._calls.unrepeatable = reason
            return original(*args, **kwargs)

        return patched

    def _is_replayed(self) -> bool:
        """A replay skips the body of a trace, with all calls in it."""
        return os.getpid() == self._pid and not self._context().is_in_trace()

    @contextlib.asynccontextmanager
    async def _result(self) -> AsyncIterator[None]:
        """Withholds the result or error of the call that begins inside until it is that call's turn."""
        _key.set("")
        try:
            yield
        except asyncio.CancelledError:
            if key := _key.get():
                self._calls.cancel(key)
            raise
        except Exception:
            await self._finish(_key.get())
            raise
        await self._finish(_key.get())

    async def _finish(self, key: str) -> None:
        try:
            if key:
                await self._calls.finish(key)
        except asyncio.CancelledError:
            self._calls.cancel(key)
            raise

    async def _begin(self, key: str, label: str) -> bool:
        _key.set(key)
        return await self._calls.begin(key, label)

    async def returning(self, original: Any, /, *args: Any, **kwargs: Any) -> Any:
        async with self._result():
            return await original(*args, **kwargs)

    async def request(self, original: Any, /, *args: Any, **kwargs: Any) -> Any:
        with self._calls.requesting():
            return await original(*args, **kwargs)

    async def wait_for_action(self, original: Any, controller: Any, action: Any) -> Any:
        """On the controller's thread, once the submission is in its queue."""
        if action.type == "trace":
            return await original(controller, action)
        with self._calls.waiting("conditions" if action.type == "condition" else "children", action.name):
            return await original(controller, action)

    async def submit(self, original: Any, controller: Any, action: Any) -> Any:
        if action.type != "task":
            return await original(controller, action)
        repeated = await self._begin(action.name, f"task {action.task.task_template.id.name}")
        try:
            return await original(controller, action)
        except asyncio.CancelledError:
            if repeated:  # The SDK aborts only the children that this process has started.
                action.mark_started()
            raise

    async def create_condition(self, original: Any, controller: Any, action: Any) -> Any:
        await self._calls.begin(f"new/{action.name}", f"condition {action.condition.name!r}")
        return await original(controller, action)

    async def wait_for_condition(self, original: Any, controller: Any, action: Any) -> Any:
        await self._begin(action.name, f"wait() of condition {action.condition.name!r}")
        return await original(controller, action)

    async def find_trace(self, original: Any, controller: Any, action_id: Any, *args: Any, **kwargs: Any) -> Any:
        """The SDK runs a trace again if its watch has not delivered the record within 5 seconds."""
        deadline = time.monotonic() + TRACE_SYNC_SECONDS * (action_id.name in self._calls.history.labels)
        while True:
            found = await original(controller, action_id, *args, **kwargs)
            if found is not None or time.monotonic() >= deadline:
                return found
            await asyncio.sleep(0.1)

    async def begin_trace(
        self, original: Any, controller: Any, interface: Any, function: Any, /, *a: Any, **k: Any
    ) -> Any:
        info, found = await original(controller, interface, function, *a, **k)
        key, label = info.action.name, f"trace {info.name}"
        await self._calls.begin(key, label)
        if inspect.isasyncgenfunction(function):
            self._calls.unrepeatable = f"{label} is an async generator, which the SDK would run again"
        if found and (info.output is not None or info.error):
            await self._finish(key)
        else:
            self._calls.open_traces[key] = label
        return info, found

    async def end_trace(self, original: Any, controller: Any, info: Any) -> Any:
        key, label = info.action.name, f"trace {info.name}"
        if info.error:
            self._calls.unrepeatable = f"{label} has failed, so the SDK would run it again"
        elif info.output is None or not info.interface.has_outputs():
            self._calls.unrepeatable = f"{label} returned no value, so the SDK would run it again; return one"
        token = _recording_trace.set(True)  # What it stores of the result is part of the record.
        try:
            await original(controller, info)
        finally:
            _recording_trace.reset(token)
        if self._calls.open_traces.pop(key, None):
            await self._finish(key)

    async def sleep(self, original: Any, seconds: float) -> None:
        until = await import_module("flyte.durable._time").sleep_start() + seconds
        async with self._result():
            # Its start time is recorded, and tells concurrent sleeps apart.
            await self._begin(self._calls.numbered(f"sleep/{until - seconds:.3f}"), "flyte.durable.sleep")
            if (left := until - time.time()) > 0:
                over = asyncio.Event()
                timer = asyncio.get_running_loop().call_later(left, over.set)
                with self._calls.waiting("until", until, timer), contextlib.ExitStack() as stack:
                    stack.callback(timer.cancel)
                    await over.wait()

    async def create_run(self, original: Any, client: Any, request: Any, **options: Any) -> Any:
        """The server names each new run at random, so a replay gets the recorded response instead."""
        name = request.task_spec.task_template.id.name or request.task_id.name or request.trigger_name.task_name
        key = self._calls.numbered(f"run/{name}/{request.run_id.name}/{request.offloaded_input_data.inputs_hash}")
        responses = self._calls.history.responses
        async with self._result():
            await self._begin(key, f"flyte.run of {name}")
            if key in responses:
                response = import_module("flyteidl2.workflow.run_service_pb2").CreateRunResponse
                return response.FromString(base64.b64decode(responses[key]))
            created = await original(client, request, **options)
            responses[key] = base64.b64encode(created.SerializeToString()).decode()
            return created

    async def wait_for_run(self, original: Any, action: Any, quiet: bool = False, wait_for: str = "terminal") -> None:
        if wait_for != "terminal":
            await original(action, quiet, wait_for)
            return
        id = action.action_id
        parts = id.run.project, id.run.domain, id.run.name, id.name
        async with self._result():
            await self._begin(self._calls.numbered("/".join(("wait", *parts))), f"wait() of run {id.run.name}")
            # Or the task could be suspended before its watch has reported that the run is over.
            details = await import_module("flyte.remote._action").ActionDetails.get_details.aio(id)
            with contextlib.nullcontext() if details.done() else self._calls.waiting("runs", parts):
                await original(action, quiet, wait_for)


if __name__ == "__main__":
    install()
    del sys.argv[0]
    import_module("flyte._bin.runtime").main()
