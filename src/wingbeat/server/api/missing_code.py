"""Recognizes errors that mean a module or file did not reach the task, and says how to send it. No I/O."""

from __future__ import annotations

import re

from wingbeat.resources import ErrorInfo
from wingbeat.sdk.runtime.unpickling import NOT_LOADED

_MODULE = re.compile(r"No module named '(\w+(?:\.\w+)*)'(?!;)")
_FILE = re.compile(r"No such file or directory: '([^'\n]+)'")
_WORKING_DIRECTORY = re.compile(r"^/home/flyte/|/attempts/[^/]+/work/|/wb-[^/]+/([^/]+/)?work/")
"""Of a sandbox or pod, a process, and a Slurm job."""


def full_text(error: ErrorInfo) -> str:
    return f"{error.message}\n\n{error.traceback}" if error.traceback else error.message


def missing_module(error: ErrorInfo) -> str:
    """The SDK puts the name in the middle of a long report."""
    found = _MODULE.findall(full_text(error)) if error.code == "ModuleNotFoundError" else []
    return found[-1] if found else ""


def advice_for(error: ErrorInfo) -> str:
    """Empty if the error has another cause."""
    if module := missing_module(error):
        if NOT_LOADED in error.message:
            own = f"call cloudpickle.register_pickle_by_value({module}) before you start the run"
        else:
            own = "bundle it with --copy-style all"
        # A module's name is often not its package's, so none is suggested.
        return f"Add its package to the task's image with .with_pip_packages(...); if it is your own code, {own}"
    if error.code == "BdbQuit":
        return "For a prompt, call breakpoint() inside a task, and use `wingbeat run` or `wingbeat dev` in a terminal"
    if _misses_bundled_file(error):
        return "If that is a file of your project, add it to the code bundle with TaskEnvironment(include=[...])"
    return ""


def _misses_bundled_file(error: ErrorInfo) -> bool:
    """Whether the task looked for a file in its working directory or beside its code."""
    missing = _FILE.search(error.message) if error.code == "FileNotFoundError" else None
    if missing is None:
        return False
    if 'subprocess.py", line' in error.traceback:  # A program is missing.
        return False
    return not missing[1].startswith("/") or _WORKING_DIRECTORY.search(missing[1]) is not None
