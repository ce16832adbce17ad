"""Fails a deployed task that imports its own project from an editable installation, instead of from its bundle.

Its subprocesses are guarded by `startup/sitecustomize.py`.
"""

from __future__ import annotations

import functools
import glob
import hashlib
import os
import subprocess
import sys
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any

from .distributions import read_or_empty
from .imports import IMPORTS
from .unobserved import WINGBEAT_FOLDER

SHARED_PYTHON_VARIABLE = "_WINGBEAT_SHARED_PYTHON"
"""Set where a task runs in the server's task Python. In an image, an editable installation cannot change."""
ERROR_CODE = "WorkingCopyImported"
_PROJECTS, _BUNDLE = "_WINGBEAT_WORKING_COPIES", "_WINGBEAT_BUNDLE_PATH"
"""Variables for subprocesses: the projects that they must not import from, and the folders that replace those."""
_ROOTS = ("", "*/", "*/*/", "*/*/*/")
"""Where in its project the root of a bundle is looked for."""


def _is_deployed(tctx: Any) -> bool:
    """The version of a run is the digest of its bundle, unless the user has chosen one."""
    if not (uri := getattr(tctx.code_bundle, "tgz", None)):
        return False
    archive = Path(IMPORTS.work, tctx.code_bundle.destination, uri.rpartition("/")[2])
    return archive.is_file() and _digest_of(str(archive)) != tctx.version


@functools.lru_cache(maxsize=16)
def _digest_of(archive: str) -> str:
    return hashlib.md5(read_or_empty(archive), usedforsecurity=False).hexdigest()


@functools.lru_cache(maxsize=256)
def _defines(project: str, source: str, function: str) -> bool:
    """Whether the project has that file of the bundle, with that function in it."""
    patterns = (glob.escape(project) + root + glob.escape(source) for root in _ROOTS)
    files = (file for pattern in patterns for file in glob.glob(pattern))  # noqa: PTH207
    return any(f"def {function}(".encode() in read_or_empty(file) for file in files)


def _own_projects(tctx: Any, task: Any) -> list[str]:
    """The editable projects from which the task was deployed."""
    projects = [each.project for each in IMPORTS.distributions.values() if each.project]
    if not (projects and hasattr(task, "func") and _is_deployed(tctx)):
        return []
    file = getattr(sys.modules.get(task.func.__module__), "__file__", None) or "."
    source = os.path.relpath(os.path.realpath(file), os.path.realpath(Path(IMPORTS.work, tctx.code_bundle.destination)))
    return [project for project in projects if _defines(project, source, task.func.__name__)]


def _check(projects: list[str], path: str) -> None:
    """Raises NonRecoverableError if the task must not import that file."""
    for project in filter(path.startswith, projects):
        raise import_module("flyte.errors").NonRecoverableError(
            f"this deployed task imports {path} from an editable installation, so later edits would change what "
            f"it does. Its code bundle lacks that module. Deploy it again with `--root-dir {project.rstrip('/')}`, "
            "and with Wingbeat's client plugin or `--copy-style all`",
            code=ERROR_CODE,
        )


def _guard_subprocesses(projects: list[str]) -> None:
    if not projects:
        os.environ.pop(_PROJECTS, None)
        return
    folders = (str(Path(IMPORTS.work, each)) for each in sys.path)
    bundled = [each for each in folders if Path(each).is_relative_to(IMPORTS.work)]
    os.environ[_BUNDLE] = os.pathsep.join(dict.fromkeys([IMPORTS.work, *bundled]))
    os.environ[_PROJECTS] = os.pathsep.join(projects)
    _extend_given_environments()


@functools.cache
def _extend_given_environments() -> None:
    """A subprocess that is given its variables, or another `PYTHONPATH`, would start without the guard."""
    original = subprocess.Popen.__init__
    startup = str(Path(WINGBEAT_FOLDER, "sdk", "startup"))

    @functools.wraps(original)
    def start(process: Any, *args: Any, **options: Any) -> None:
        if _PROJECTS in os.environ and (given := options.get("env")) is not None:
            env = {os.fsdecode(name): os.fsdecode(value) for name, value in given.items()}
            if startup not in (path := env.get("PYTHONPATH", "")).split(os.pathsep):
                env["PYTHONPATH"] = os.pathsep.join(filter(None, [startup, path]))
            options["env"] = env | {name: os.environ[name] for name in (_PROJECTS, _BUNDLE)}
        original(process, *args, **options)

    subprocess.Popen.__init__ = start  # type: ignore[method-assign,assignment]


def guarding(original: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps the SDK's `run_task`."""

    async def run_task(tctx: Any, controller: Any, task: Any, *args: Any, **kwargs: Any) -> Any:
        if SHARED_PYTHON_VARIABLE in os.environ and tctx.mode == "remote":
            IMPORTS.start()
            projects = _own_projects(tctx, task)
            try:
                for path in IMPORTS.outside_files():
                    _check(projects, path)
            except import_module("flyte.errors").NonRecoverableError as error:
                return {}, error
            IMPORTS.check_file = functools.partial(_check, projects)
            _guard_subprocesses(projects)
        return await original(tctx, controller, task, *args, **kwargs)

    return functools.update_wrapper(run_task, original)
