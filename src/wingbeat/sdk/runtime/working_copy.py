"""Fails a deployed task that imports its own project from an editable installation, instead of from its bundle."""

from __future__ import annotations

import functools
import glob
import hashlib
import os
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any

from .distributions import read_or_empty
from .imports import IMPORTS, check_file

SHARED_PYTHON_VARIABLE = "_WINGBEAT_SHARED_PYTHON"
"""Set where a task runs in the server's task Python. In an image, an editable installation cannot change."""
ERROR_CODE = "WorkingCopyImported"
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


def _check(tctx: Any, task: Any, path: str) -> None:
    """Raises NonRecoverableError if the task must not import that file."""
    projects = [x.project for x in IMPORTS.distributions.values() if x.project and path.startswith(x.project)]
    if not (projects and hasattr(task, "func") and _is_deployed(tctx)):
        return
    file = import_module(task.func.__module__).__file__ or ""
    source = os.path.relpath(os.path.realpath(file), os.path.realpath(Path(IMPORTS.work, tctx.code_bundle.destination)))
    for project in projects:
        if _defines(project, source, task.func.__name__):
            raise import_module("flyte.errors").NonRecoverableError(
                f"this deployed task imports {path} from an editable installation, so later edits would change what "
                f"it does. Its code bundle lacks that module. Deploy it again with `--root-dir {project.rstrip('/')}`, "
                "and with Wingbeat's client plugin or `--copy-style all`",
                code=ERROR_CODE,
            )


def guarding(original: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps the SDK's `run_task`."""

    async def run_task(tctx: Any, controller: Any, task: Any, *args: Any, **kwargs: Any) -> Any:
        if SHARED_PYTHON_VARIABLE in os.environ and tctx.mode == "remote":
            IMPORTS.start()
            check = functools.partial(_check, tctx, task)
            try:
                for path in IMPORTS.outside_files():
                    check(path)
            except import_module("flyte.errors").NonRecoverableError as error:
                return {}, error
            check_file.set(check)
        return await original(tctx, controller, task, *args, **kwargs)

    return functools.update_wrapper(run_task, original)
