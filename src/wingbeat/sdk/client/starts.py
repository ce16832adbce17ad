"""What the client plugin says when a run starts: an unused server, and a recovery's plan."""

from __future__ import annotations

import asyncio
import copy
import functools
import sys
import traceback
from collections.abc import Awaitable, Callable
from importlib import import_module
from typing import Any

from ..needs import installed, replace, unmet
from ..recovery_keys import LABEL_COMMIT, LABEL_RECOVER_FROM
from ..text.terminal_text import safe
from . import requirements
from .git_commit import commit_of
from .notebooks import is_notebook, remember_code

_RUN = "syncify flyte._run:_Runner.run"
_NEW_RUNNER = "def flyte._run:_Runner.__init__(force_mode)"
_INIT = "syncify flyte._initialize:init_from_config"
NEEDS = (
    _RUN,
    _NEW_RUNNER,
    _INIT,
    "attribute flyte._run:_Runner._mode",
    "def flyte.config._reader:resolve_config_path",
)
CREATE_RUN = "async flyteidl2.workflow.run_service_connect:RunServiceClient.create_run"
_ANNOTATIONS = "attribute flyte._run:_Runner._annotations"
_LABELS = "attribute flyte._run:_Runner._labels"
OWN_PLAN = "recovery plan of a command"
"""In `installed()`: the command prints the plan itself."""
_SEARCHED = "configuration searched"
"""In `installed()`: `init_from_config` has been called."""

_said: set[str] = set()


def install() -> None:
    replace(_RUN, _observed)
    replace(_NEW_RUNNER, _noting_mode)
    replace(_INIT, _noting_search)
    # The SDK loads this plugin during that call, unless a task's definition has made it do so before.
    if any(frame.f_code.co_name == "init_from_config" for frame, _ in traceback.walk_stack(None)):
        installed().add(_SEARCHED)


def _noting_mode(create: Callable[..., None]) -> Callable[..., None]:
    @functools.wraps(create)
    def noted(runner: Any, force_mode: str | None = None, *args: Any, **kwargs: Any) -> None:
        create(runner, force_mode, *args, **kwargs)
        runner._wingbeat_has_chosen_mode = bool(force_mode)

    return noted


def _noting_search(init: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
    @functools.wraps(init)
    async def noted(*args: Any, **kwargs: Any) -> Any:
        installed().add(_SEARCHED)
        return await init(*args, **kwargs)

    return noted


def _observed(start: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
    @functools.wraps(start)
    async def run(runner: Any, task: Any, *args: Any, **kwargs: Any) -> Any:
        if runner._mode == "local" and not getattr(runner, "_wingbeat_has_chosen_mode", True):
            _mention_unused_server()
        is_recovery = LABEL_RECOVER_FROM in (getattr(runner, "_labels", None) or ())
        if is_recovery and runner._mode == "remote" and OWN_PLAN not in installed() and not unmet((CREATE_RUN,)):
            import_module(".plans", __package__).install(CREATE_RUN)
        if runner._mode == "remote":
            runner = await _with_commit(_with_declarations(runner, task), task)
        try:
            started = await start(runner, task, *args, **kwargs)
        except Exception as error:
            if reason := hidden_reason(error):
                error.args = (f"the server is unavailable: {reason}",)
            raise
        if runner._mode == "remote" and is_notebook():
            remember_code(started.name)
        return started

    return run


def _with_declarations(runner: Any, task: Any) -> Any:
    """So that the server refuses the run at once, and not at the call of a task that it cannot honour."""
    if unmet((*requirements.NEEDS, _ANNOTATIONS)) or not (declared := requirements.run_annotations(task)):
        return runner
    runner = copy.copy(runner)  # The user may start other tasks with it.
    runner._annotations = {**(runner._annotations or {}), **declared}
    return runner


async def _with_commit(runner: Any, task: Any) -> Any:
    if unmet((_LABELS,)) or not (commit := await asyncio.to_thread(commit_of, task)):
        return runner
    runner = copy.copy(runner)
    runner._labels = {LABEL_COMMIT: commit, **(runner._labels or {})}
    return runner


def hidden_reason(error: BaseException) -> str:
    """For the code `unavailable`, the SDK replaces the server's message, which may say that its disk is full."""
    if getattr(error, "code", "") != "SystemUnavailableError":
        return ""
    return str(getattr(error.__cause__, "message", ""))


def _mention_unused_server() -> None:
    if _SEARCHED not in installed() or import_module("flyte._initialize").get_init_config().source_config_path:
        return
    from .server_hints import unused_server_hint

    if import_module("flyte.config._reader").resolve_config_path() is None and (hint := unused_server_hint()):
        _say_once(hint)


def _say_once(line: str) -> None:
    if line not in _said:
        _said.add(line)
        print(safe(line), file=sys.stderr)
