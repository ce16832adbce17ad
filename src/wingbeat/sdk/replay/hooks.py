"""Connects the SDK's tasks, traces, conditions and durable sleeps to the `Launch` of the task that calls them.

The hooks do nothing outside a launch for which the server has enabled them. Pods get this file through `bundle.py`.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import copy
import inspect
import json
import os
import sys
import time
from collections.abc import Callable
from importlib import import_module
from typing import Any, NamedTuple

from ..guards import SdkIncompatible, install_or_refuse, refusal, refuse_calls
from ..needs import replace, replace_coroutine, unmet
from ..remote.outputs import FEATURE as OUTPUTS
from ..remote.outputs import NEEDS as OUTPUT_NEEDS
from ..remote.outputs import WAITING, WAITING_NEEDS, install_waiting
from ..remote.outputs import install as install_outputs
from ..runtime.bucket_objects import FEATURE as OBJECTS
from ..runtime.bucket_objects import NEEDS as OBJECT_NEEDS
from ..runtime.bucket_objects import install as install_objects
from ..runtime.bucket_proxy import install_in_pod as install_bucket_proxy
from ..runtime.call_specs import install as install_call_specs
from ..runtime.dependencies import install as install_dependencies
from ..runtime.dependencies import launch_options
from ..runtime.folder_uploads import FEATURE as UPLOADS
from ..runtime.folder_uploads import NEEDS as UPLOAD_NEEDS
from ..runtime.folder_uploads import install as install_uploads
from ..runtime.local_outputs import install as install_local_outputs
from ..runtime.masking import FEATURE as MASKING
from ..runtime.masking import install as install_masking
from ..runtime.masking import mask_prints
from ..runtime.output_masking import install as mask_output
from ..runtime.packages import FEATURE as PACKAGES
from ..runtime.packages import NEEDS as PACKAGE_NEEDS
from ..runtime.packages import install as install_packages
from ..runtime.queues import FEATURE as QUEUES
from ..runtime.queues import NEEDS as QUEUE_NEEDS
from ..runtime.queues import install as install_queues
from ..runtime.secret_sources import SOURCES_VARIABLE
from ..runtime.termination import FEATURE as TERMINATION
from ..runtime.termination import install as install_termination
from ..values.hooks import FEATURE as VALUES
from ..values.hooks import NEEDS as VALUE_NEEDS
from ..values.hooks import install as install_values
from ..values.hooks import legacy_rule
from ..values.passed_frames import install as install_passed_frames
from .aborts import install as install_aborts
from .bodies import original_of
from .branches import current, current_launch, hidden, refuse_leftover
from .branches import install as install_branches
from .comparison import decode
from .contract import LAUNCH_VARIABLE, NUMBER_KEY, POSITION_KEY
from .debugger import install as install_debugger
from .differences import MISMATCH_CODE, ways_on
from .generators import is_generator
from .idleness import adopt_orphans
from .journal import say
from .launch import CALL_IN_PROGRESS, Launch, digest_of
from .order import RECOVERED
from .past import Options, Past, read_past
from .paths import FEATURE as PATHS
from .paths import NEED as PATHS_NEED
from .paths import install as install_paths
from .runs import create_run, fetch_task, wait_for_run
from .steps import CURRENT_STEPS
from .steps import install as install_steps
from .supervision import Supervision
from .threads import FEATURE as THREADS
from .threads import NEED as THREADS_NEED
from .threads import watch_calls
from .timers import install as install_timers
from .traces import with_error
from .waits import create_condition, sleep, unless_refused, wait_for_condition

TRACE_SYNC_SECONDS = 60.0
"""How long a replay waits for the server to send a recorded trace."""
CHECKPOINT_ADVICE = "That is expected if it skips calls because it has resumed from its checkpoint"
_CORE_MODULE = "flyte._internal.controllers.remote._core"
_CORE = f"{_CORE_MODULE}:Controller"
_REMOTE = "flyte._internal.controllers.remote._controller:"
_CHECKPOINT = "property flyte.models:TaskContext.checkpoint"
_options: contextvars.ContextVar[str] = contextvars.ContextVar("wingbeat_options", default="")
_position: contextvars.ContextVar[str] = contextvars.ContextVar("wingbeat_position", default="")
_is_relaunch: contextvars.ContextVar[bool] = contextvars.ContextVar("wingbeat_is_relaunch", default=False)
_unfit: dict[str, str] = {}
"""Why the SDK does not fit, for each part of `OPTIONAL` that is off."""


# -- the task ----------------------------------------------------------------------------------------------------------


async def run_task(original: Any, tctx: Any, controller: Any, task: Any, *args: Any, **kwargs: Any) -> Any:
    if shared := _options.get():
        _options.set("")
    text = shared or os.environ.pop(LAUNCH_VARIABLE, "")  # The task's subprocesses do not inherit it.
    if not text or not isinstance(controller, sys.modules[_CORE_MODULE].Controller):
        if text and controller is not None and (error := await _without_replay(_parse(text), tctx, task)):
            return {}, error
        return await original(tctx, controller, task, *args, **kwargs)
    options = _parse(text)._replace(shared=bool(shared))
    if options.suspend_after is not None and (problem := unmet(SUSPENSION_NEEDS[len(NEEDS) :])):
        say(f"not suspended: this version of flyte is not supported: {problem}")
        options = options._replace(suspend_after=None)
    if EVENTS in _unfit:
        options = options._replace(events=False)
    if _unfit.keys() & {EVENTS, RUNS, CONDITIONS}:
        options = options._replace(recovering=False)
    past = await read_past(options, tctx) if options.generation else Past()
    run = Supervision(options, tctx, controller, task, past)
    if options.suspend_after is not None:
        _prepare_suspension(run.owner.launch())
    if past.children:  # Nothing shows whether the task uses these.
        _uses(run.owner.launch(), *_UNOBSERVED)

    async def body() -> Any:
        if not (options.generation and run.owner.launch().history.has_legacy_calls):
            return await original(tctx, controller, task, *args, **kwargs)
        token = legacy_rule().set(run.owner.launch().is_legacy_call)
        try:
            return await original(tctx, controller, task, *args, **kwargs)
        finally:
            legacy_rule().reset(token)

    return await run.until_mismatch(body)


def _parse(text: str) -> Options:
    """A worker can outlive an upgrade of the server, and so get options that it does not know."""
    return Options(**{name: value for name, value in json.loads(text).items() if name in Options._fields})


async def _without_replay(options: Options, tctx: Any, task: Any) -> Exception | None:
    """For a task whose controller has no hooks. Returns the error of a relaunch that could repeat earlier calls."""
    cause = "it does not use the SDK's Python controller"
    if not (options.strict and options.generation and (await read_past(options, tctx)).children):
        say(f"a relaunch of this task cannot replay its calls, because {cause}")
        return None
    message = f"{task.name} could repeat the calls of its earlier launch, because {cause}. {ways_on(tctx.action)}"
    error: Exception = import_module("flyte.errors").NonRecoverableError(message, code=MISMATCH_CODE)
    return error


def _uses(launch: Launch, *parts: str) -> None:
    for part in parts:
        if problem := _unfit.get(part):
            launch.unrepeatable = f"the {part} is off"
            what = f"the {part} is off, so {OPTIONAL[part].without}"
            what += f". This version of flyte does not fit: {problem}"
            if part in _UNGUARDED and launch.history.records:
                launch.differences.mismatch(what, "Use the server's version of flyte, or upgrade Wingbeat")
            else:
                launch.differences.notify(what)


def _checkpoint(original: property) -> property:
    def checkpoint(context: Any) -> Any:
        if branch := current():
            launch = branch.launch
            launch.unrepeatable = "it uses a checkpoint, from which a replay would continue"
            if getattr(context.checkpoint_paths, "prev_checkpoint_path", "") not in (None, "", '""'):
                launch.differences.may_differ, launch.differences.advice = True, CHECKPOINT_ADVICE
                launch.sequencer.stop_replay()
        return original.__get__(context)

    return property(checkpoint, doc=original.__doc__)


# -- children and traces -----------------------------------------------------------------------------------------------


async def note_position(original: Any, controller: Any, task: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Before the SDK delays the calls of a wide fan-out, which would then seem to wait for each other."""
    branch = current()
    if branch is None or not branch.launch.options.events or _unfit:
        return await original(controller, task, *args, **kwargs)
    token = _position.set(json.dumps(branch.launch.order.position(branch, task.name)))
    try:
        return await original(controller, task, *args, **kwargs)
    finally:
        with contextlib.suppress(ValueError):  # An abandoned coroutine is closed in another context.
            _position.reset(token)


async def call_task(original: Any, controller: Any, /, *args: Any, **kwargs: Any) -> Any:
    if (branch := current()) is None:
        return await original(controller, *args, **kwargs)
    task = args[1] if isinstance(args[0], int) else args[0]  # Older SDKs pass a sequence number first.
    async with branch.launch.enter(branch, f"task {task.name}", "", _variables_of(task)) as call:
        call.arguments = args, kwargs
        call.short_name = _short_name_of(task)
        call.task_number = call.launch.count_call(call.short_name)
        call.launch.order.expect(call)
        return await original(controller, *args, **kwargs)


async def call_deployed_task(original: Any, controller: Any, /, *args: Any, **kwargs: Any) -> Any:
    if branch := current():
        _uses(branch.launch, VERSIONS)
    return await call_task(original, controller, *args, **kwargs)


async def start_run(original: Any, client: Any, request: Any, **options: Any) -> Any:
    if branch := current():
        _uses(branch.launch, RUN_WAITS, VERSIONS)
    return await create_run(original, client, request, **options)


def _short_name_of(task: Any) -> str:
    """The name under which its calls are shown. A deployed task has it in its specification."""
    spec = task.pb2.spec if hasattr(task, "pb2") else task
    return str(getattr(spec, "short_name", "") or task.name.rpartition(".")[2])


def _variables_of(task: Any) -> list[Any]:
    return sorted(variables.items()) if isinstance(variables := getattr(task, "env_vars", None), dict) else []


async def upload_inputs(original: Any, serialized_inputs: bytes, inputs_uri: str, max_bytes: int) -> Any:
    """Here the SDK has named the child or trace, and nothing has happened yet."""
    call = CALL_IN_PROGRESS.get()
    if call is None or call.name or len(serialized_inputs) > max_bytes:
        return await original(serialized_inputs, inputs_uri, max_bytes)

    async def inputs() -> dict[str, Any]:
        return decode(serialized_inputs, call.arguments)

    launch, (base, name, file) = call.launch, inputs_uri.rsplit("/", 2)
    await launch.paths.passing(serialized_inputs)
    await launch.identify(call, name, digest_of(serialized_inputs), inputs)
    uri = f"{base}/{call.name}/{file}"
    # Its inputs stay what it has read. A call that only the journal knows may have ended because this upload failed.
    if launch.is_known(call) or (launch.has_started(call) and await _exists(uri)):
        return None
    return await original(serialized_inputs, uri, max_bytes)


async def _exists(uri: str) -> bool:
    """False also if the storage fails, which the upload then reports as the SDK does."""
    with contextlib.suppress(Exception):
        return bool(await import_module("flyte.storage").exists(uri))
    return False


async def submit(original: Any, controller: Any, action: Any) -> Any:
    call = CALL_IN_PROGRESS.get()
    refuse_leftover(call.branch if call else None)
    if call is None and action.type == "task" and (branch := current()):
        _uses(branch.launch, DEPLOYED)
    if action.type == "trace" and (steps := CURRENT_STEPS.get()) is not None:
        return await steps.run(action) or await original(controller, action)
    if call is None or action.type != "task" or not call.name:
        return await original(controller, action)
    action.inputs_uri = action.inputs_uri.replace(f"/{action.name}/", f"/{call.name}/")
    action.action_id.name = call.name
    if call.launch.options.events:  # Flyte's own control plane would keep these keys in the task's specification.
        action.task = copy.deepcopy(action.task)
        action.task.task_template.config[NUMBER_KEY] = str(call.task_number)
        if position := _position.get():
            action.task.task_template.config[POSITION_KEY] = position
    if call.launch.is_known(call):  # The SDK's watch updates another object.
        call.launch.order.runs(call)
    else:
        call.launch.order.expect(call, action)
    try:
        await call.launch.journal.commit()
        ended = unless_refused(await call.launch.steps.run(action) or await original(controller, action))
        call.reused = ended.phase == RECOVERED
        return ended
    except asyncio.CancelledError:
        call.set_busy(True)
        if call.earlier:  # The SDK aborts only the children that this process has started.
            action.mark_started()
        await call.launch.journal.flush()  # with what has led to the cancellation
        raise


async def begin_trace(original: Any, controller: Any, interface: Any, function: Any, /, *a: Any, **k: Any) -> Any:
    refuse_leftover()
    if (branch := current()) is None:
        if launch := current_launch():
            launch.traces.called_inside(function.__name__)
        return await original(controller, interface, function, *a, **k)
    function = original_of(function)
    if str(function.__module__).startswith("flyte.durable") and "sleep" in function.__name__:
        _uses(branch.launch, SLEEPS)
    target = f"{function.__module__}.{function.__qualname__}"
    captured = _captured_by(function, branch.launch.history.filled)
    call = branch.launch.enter(branch, f"trace {function.__name__}", target, captured)
    call.arguments = a, k
    if branch.launch.options.recovering and not _unfit:
        call.position = branch.launch.order.position(branch)
        branch.launch.order.expect(call)
    # The task may act on a generator's first items before it ends.
    call.may_hold, call.typed = not is_generator(function), interface.has_outputs()
    call.activate()
    try:
        info, found = await original(controller, interface, function, *a, **k)
        return info, await branch.launch.traces.begin(call, function, info, found)
    except BaseException:
        branch.launch.cancel(call)
        raise
    finally:
        call.deactivate()


def _captured_by(function: Any, filled: set[str]) -> list[Any]:
    """The plain values that it uses from an outer function, except the lazy ones, which a replay leaves empty."""
    values = []
    for index, cell in enumerate(getattr(function, "__closure__", None) or ()):
        if function.__code__.co_freevars[index] in filled:
            continue
        with contextlib.suppress(ValueError):  # The variable has no value yet.
            values += [cell.cell_contents] * (type(cell.cell_contents) in (str, int, float, bool))
    return values


async def find_trace(original: Any, controller: Any, action_id: Any, *args: Any, **kwargs: Any) -> Any:
    if (call := CALL_IN_PROGRESS.get()) is None or not call.name:
        return await original(controller, action_id, *args, **kwargs)
    launch, action_id.name = call.launch, call.name
    launch.steps.draw_request_id()
    call.outcome = await launch.traces.recorded(call, call.typed)
    if call.outcome is None and not call.reused and await launch.steps.is_new(call.name):
        return None
    # The SDK would run a trace again if its watch has not delivered the record within 5 seconds.
    deadline = time.monotonic() + TRACE_SYNC_SECONDS * (call.reused or call.name in launch.history.children)
    while call.outcome is None:
        found = await original(controller, action_id, *args, **kwargs)
        if found is not None or time.monotonic() >= deadline:
            return found
        await asyncio.sleep(0.1)
    return None


async def end_trace(original: Any, controller: Any, info: Any) -> Any:
    if (launch := current_launch()) is not None and info.action.name in launch.traces.skipped:
        launch.traces.skipped.remove(info.action.name)
        return None
    if launch is None or (call := launch.traces.running.get(info.action.name)) is None:
        return await original(controller, with_error(info))
    try:
        with hidden():
            return await launch.traces.end(call, info, lambda: original(controller, with_error(info)))
    finally:
        launch.cancel(call)
        launch.traces.running.pop(call.name, None)


# -- installation ------------------------------------------------------------------------------------------------------

_REQUESTS = ("submit_and_wait_for_action", "start_action", "wait_for_action", "get_action", "cancel_action")
_HOOKS: dict[str, Callable[..., Any]] = {
    "async flyte._internal.runtime.taskrunner:run_task(tctx,controller,task)": run_task,
    f"async {_REMOTE}RemoteController._submit": call_task,
    f"async {_REMOTE}upload_inputs_with_retry(serialized_inputs,inputs_uri,max_bytes)!": upload_inputs,
    f"async {_CORE}.submit_and_wait_for_action(action)": submit,
    f"async {_REMOTE}RemoteController.get_action_outputs(_interface,_func)": begin_trace,
    f"async {_CORE}.get_action(action_id)": find_trace,
    f"async {_REMOTE}RemoteController.record_trace(info)": end_trace,
}
NEEDS = (
    *_HOOKS,
    f"async {_REMOTE}RemoteController.finalize_parent_action(action_id)",
    "def flyte._internal.controllers.remote._action:Action.mark_started",
    "def flyte._context:Context.is_in_trace",
    "def flyte._initialize:get_client",
    "flyte.errors:NonRecoverableError(code)",
    "flyte.syncify:syncify._bg_loop.loop",
)
"""For children and traces."""


class OptionalHooks(NamedTuple):
    """Hooks that are installed together. If the SDK does not fit them, all others still are."""

    without: str
    hooks: dict[str, Callable[..., Any]]
    """By need: a coroutine function for `replace_coroutine`, or a function that wraps the member."""
    uses: tuple[str, ...] = ()

    @property
    def needs(self) -> tuple[str, ...]:
        return (*self.hooks, *self.uses)


CONDITIONS, SLEEPS, DEPLOYED = "replay of conditions", "replay of sleeps", "replay of deployed tasks"
RUNS, RUN_WAITS, VERSIONS = "replay of started runs", "replay of waits for runs", "replay of task versions"
CHECKPOINTS, EVENTS = "replay with checkpoints", "replay events"
OPTIONAL = {
    CONDITIONS: OptionalHooks(
        "a relaunch is refused its conditions",
        {
            f"async {_CORE}.start_action(action)": create_condition,
            f"async {_CORE}.wait_for_action(action)": wait_for_condition,
        },
        (f"async {_CORE}.cancel_action(action)",),
    ),
    SLEEPS: OptionalHooks(
        "a durable sleep keeps its process, and may end in another order after a relaunch",
        {"syncify flyte.durable._time:durable_sleep(seconds)!": sleep},
        ("async flyte.durable._time:sleep_start",),
    ),
    DEPLOYED: OptionalHooks(
        "a relaunch is refused its deployed tasks",
        {f"async {_REMOTE}RemoteController._submit_task_ref": call_deployed_task},
    ),
    VERSIONS: OptionalHooks(
        "a relaunch is refused its deployed tasks",
        {"syncify flyte.remote._task:LazyEntity.fetch": fetch_task},
        ("attribute flyte.remote._task:LazyEntity._getter",),
    ),
    RUNS: OptionalHooks(
        "a relaunch is refused `flyte.run`",
        {"async flyteidl2.workflow.run_service_connect:RunServiceClient.create_run": start_run},
    ),
    RUN_WAITS: OptionalHooks(
        "a wait for a run keeps its process, and may end in another order after a relaunch",
        {"async,syncify flyte.remote._action:Action.wait(self,quiet,wait_for)!": wait_for_run},
        ("syncify flyte.remote._action:ActionDetails.get_details",),
    ),
    CHECKPOINTS: OptionalHooks(
        "a task that resumes from its checkpoint counts as differing", {_CHECKPOINT: _checkpoint}
    ),
    EVENTS: OptionalHooks(
        "differences are only in the task's log, and a recovery reuses no trace",
        {},
        (f"def {_CORE}._run_coroutine_in_controller_thread", f"attribute {_CORE}._state_service"),
    ),
    "replay of parallel calls": OptionalHooks(
        "a recovery reuses no trace, and may run parallel calls again",
        {f"async {_REMOTE}RemoteController.{name}": note_position for name in ("submit", "submit_task_ref")},
    ),
    THREADS: OptionalHooks(
        "a call in a thread without the task's context is not noticed, and a relaunch is refused its calls",
        {THREADS_NEED: watch_calls},
    ),
}
_UNOBSERVED = (CONDITIONS, RUNS, CHECKPOINTS)
_UNGUARDED = (SLEEPS, RUN_WAITS)
"""Without one of these, a relaunch can see another order, and no entry of GUARDED_CALLS stops it."""
SUSPENSION_NEEDS = (
    *NEEDS,
    *(need for part in (*_UNOBSERVED, THREADS) for need in OPTIONAL[part].needs),
    f"async {_CORE}._bg_wait_for_action(action)",
    *(f"attribute {_CORE}.{name}" for name in ("_shared_queue", "_thread", "_loop")),
)


def _install_optional() -> None:
    for name, part in OPTIONAL.items():
        if problem := unmet(part.needs):
            _unfit[name] = problem
            refuse_calls(name, problem, when=_is_relaunch.get)
            continue
        for need, hook in part.hooks.items():
            patch = replace_coroutine if inspect.iscoroutinefunction(hook) else replace
            patch(need, hook)


def _prepare_suspension(launch: Launch) -> None:
    """Such a task has its process to itself."""

    async def request(original: Any, /, *args: Any, **kwargs: Any) -> Any:
        with launch.waiting.requesting():
            return await original(*args, **kwargs)

    async def wait_for_action(original: Any, controller: Any, action: Any) -> Any:
        """On the controller's thread, once the submission is in its queue."""
        if action.type == "trace":
            return await original(controller, action)
        with launch.waiting.on("conditions" if action.type == "condition" else "children", action.name):
            return await original(controller, action)

    for name in _REQUESTS:
        replace_coroutine(f"{_CORE}.{name}", request)
    replace_coroutine(f"{_CORE}._bg_wait_for_action", wait_for_action)
    adopt_orphans()


def _state() -> dict[str, Any]:
    """Kept on the SDK, because this package can be imported under several names."""
    state: dict[str, Any] = vars(sys.modules.get("flyte") or import_module("flyte")).setdefault("_wingbeat_replay", {})
    return state


def install() -> str:
    """Patch the SDK, once. Returns "" on success, otherwise why it does not fit."""
    if not (state := _state()):
        install_or_refuse(PATHS, (PATHS_NEED,), install_paths)
        install_or_refuse(QUEUES, QUEUE_NEEDS, install_queues)
        install_or_refuse(PACKAGES, PACKAGE_NEEDS, install_packages)
        install_or_refuse(UPLOADS, UPLOAD_NEEDS, install_uploads)
        install_or_refuse(OBJECTS, OBJECT_NEEDS, install_objects)
        install_or_refuse(VALUES, VALUE_NEEDS, install_values)
        install_or_refuse(OUTPUTS, OUTPUT_NEEDS, install_outputs)
        install_or_refuse(WAITING, WAITING_NEEDS, install_waiting)
        install_call_specs()
        install_passed_frames()
        install_aborts()
        state.update(problem=unmet(NEEDS), options=_options, is_relaunch=_is_relaunch)
        if state["problem"]:
            for name in ("replay", *OPTIONAL):
                refuse_calls(name, state["problem"], when=_is_relaunch.get)
        else:
            for need, hook in _HOOKS.items():
                replace_coroutine(need, hook)
            _install_optional()
            install_branches()
            install_timers()
            install_steps()
            install_debugger()
        if not install_termination():  # Last, so that these hooks enclose ours.
            install_local_outputs()
        install_dependencies()
    return str(state["problem"])


def enable(options: str = "") -> None:
    """Before the task's code is imported. A reusable worker gives the `options` of each action, in its context."""
    if not (options or LAUNCH_VARIABLE in os.environ):
        return
    if SOURCES_VARIABLE in os.environ and (unmasked := install_masking()):  # In a pod, nothing else installs it.
        refuse_calls(MASKING, unmasked)
    problem = install()
    if unguarded := install_termination():  # Outside a pod, the task has been refused already.
        raise SdkIncompatible(refusal("this task", TERMINATION, unguarded))
    launch_options.set(json.loads(options or os.environ[LAUNCH_VARIABLE] or "{}"))
    _state()["is_relaunch"].set(bool(launch_options.get().get("generation")))
    if problem:
        os.environ.pop(LAUNCH_VARIABLE, None)
        sdk = f"flyte {getattr(import_module('flyte'), '__version__', '')}"
        say(f"a relaunch of this task is refused its calls, and it is not suspended: {sdk} does not fit: {problem}")
        return
    _state()["options"].set(options)


if __name__ == "__main__":
    mask_output()
    mask_prints()
    install_bucket_proxy()
    enable()
    del sys.argv[0]
    import_module("flyte._bin.runtime").main()
