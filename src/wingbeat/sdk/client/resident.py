"""What `wingbeat dev` needs of the SDK beyond `launcher.py`. Each patch lasts for the process of one round."""

from __future__ import annotations

import functools
import inspect
import logging
import sys
from collections.abc import Callable
from concurrent.futures import Future
from importlib import import_module
from typing import Any

from ..needs import replace
from .bundle_files import BUNDLE_CACHE, BUNDLE_LIST

_START = "async flyte._run:_Runner._run_remote"
_LOAD = "def flyte.cli._common:ObjectsPerFileGroup.get_command"
_FIND_TASKS = "def flyte.cli._run:TaskPerFileGroup._filter_objects(module)"
_WATCH_APP = "syncify flyte.remote:App.watch"
_ROUTINE_WARNINGS = ("Deployed App", "No changes in the App", "Not in a git repository")
NEEDS = (
    BUNDLE_LIST,
    *BUNDLE_CACHE,
    _START,
    _LOAD,
    "attribute flyte._run:_Runner._overwrite_cache",
    _FIND_TASKS,
    _WATCH_APP,
    "def flyte.cli._common:initialize_config(ctx,project,domain,root_dir,images,sync_local_sys_paths)",
    "def flyte.cli._run:RunArguments.parsed_env_vars",
)
LATE_IMPORTS = (
    "flyte.cli._run",
    "flyte._code_bundle",
    "flyte._code_bundle._includes",
    "flyte._deploy",
    "flyte._internal.imagebuild.image_builder",
    "flyte.remote._trigger",
    "encodings.idna",
    "httpcore",
    "anyio._backends._asyncio",
    "google.protobuf.json_format",
)
"""Every submission imports these. They only save time, and are skipped if missing."""


def before_loading(prepare: Callable[[], None]) -> None:
    """`prepare` is called when the SDK has read its configuration, and before anything reads the user's code."""

    def wrap(load: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(load)
        def get_command(*args: Any) -> Any:
            prepare()
            return load(*args)

        return get_command

    replace(_LOAD, wrap)


def overwrite_task_cache(*, except_task: str) -> None:
    """Runs get `overwrite_cache=True`, for which `flyte run` has no option."""

    def wrap(start: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(start)
        async def run_remote(runner: Any, task: Any, /, *args: Any, **inputs: Any) -> Any:
            if getattr(task, "name", "") != except_task:
                runner._overwrite_cache = True
            return await start(runner, task, *args, **inputs)

        return run_remote

    replace(_START, wrap)


class AppHandled(BaseException):
    """Ends `flyte run`. It is not an Exception, so that it passes the SDK's handlers. `result` returns or raises what
    the handler of `intercept_app` did."""

    def __init__(self, outcome: Future[Any]) -> None:
        self.result = outcome.result


def intercept_app(name: str, handler: Callable[[Callable[[], dict[str, str]]], Any]) -> None:
    """If the variable `name` of the file that `flyte run` loads is an app, call `handler` and raise AppHandled.

    It gets a function that deploys the app with the command's options, and returns its project, domain and name."""

    def wrap(find_tasks: Callable[..., Any]) -> Callable[..., Any]:
        def filter_objects(group: Any, module: Any) -> Any:
            found = vars(module).get(name)
            kind = getattr(sys.modules.get("flyte.app"), "AppEnvironment", ())  # Importing it would slow down tasks.
            if not isinstance(found, kind):
                return find_tasks(group, module)
            outcome: Future[Any] = Future()
            try:
                outcome.set_result(handler(functools.partial(_deploy_app, found, group.run_args)))
            except Exception as error:
                outcome.set_exception(error)
            raise AppHandled(outcome)

        return filter_objects

    replace(_FIND_TASKS, wrap)


def _deploy_app(environment: Any, options: Any) -> dict[str, str]:
    """As `flyte serve` does, but without waiting for the app, and without its routine messages."""

    async def watch(app: Any, *args: Any, **kwargs: Any) -> Any:
        return app

    replace(_WATCH_APP, lambda original: watch)
    logging.getLogger("flyte").addFilter(lambda record: not str(record.msg).startswith(_ROUTINE_WARNINGS))
    vars(inspect.getmodule(import_module("flyte.app").AppEnvironment))["print"] = lambda *words: None  # "VERSION: ..."
    import_module("flyte.cli._common").initialize_config(
        ctx=import_module("click").get_current_context(),
        project=options.project,
        domain=options.domain,
        root_dir=options.root_dir,
        images=tuple(options.image) or None,
        sync_local_sys_paths=not options.no_sync_local_sys_paths,
    )
    serving = import_module("flyte").with_servecontext(
        mode="remote", copy_style=options.copy_style, env_vars=options.parsed_env_vars()
    )
    id = serving.serve(environment).pb2.metadata.id
    return {"project": id.project, "domain": id.domain, "name": id.name}
