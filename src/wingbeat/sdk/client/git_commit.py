"""The Git commit of the code that a run starts with, for the results table."""

from __future__ import annotations

import inspect
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from ..recovery_keys import COMMIT_LENGTH

_TIMEOUT_SECONDS = 2
_HEAD = "# branch.oid "


def commit_of(task: Any) -> str:
    """A short hash, with `-dirty` if a tracked file has changed or an imported one is new.

    Empty unless Git tracks the task's file."""
    try:
        file = Path(inspect.getfile(inspect.unwrap(task.func))).resolve()
        _git(file.parent, "ls-files", "--error-unmatch", "--", file.name)
        status = _git(file.parent, "status", "--porcelain=v2", "--branch", "--no-ahead-behind", "--untracked-files=no")
        new = _git(
            file.parent, "ls-files", "--others", "--exclude-standard", "--", str(file), *_own_modules(file.parent)
        )
    except (AttributeError, TypeError, OSError, subprocess.SubprocessError):
        return ""
    commit = status[0].removeprefix(_HEAD)
    if commit == "(initial)":
        return ""
    is_dirty = bool(new) or any(not line.startswith("#") for line in status)
    return commit[:COMMIT_LENGTH] + ("-dirty" if is_dirty else "")


def _own_modules(folder: Path) -> list[str]:
    """The files of the imported modules that are in the repository, and not in a virtual environment."""
    top = _git(folder, "rev-parse", "--show-toplevel")[0] + "/"
    files = (getattr(module, "__dict__", {}).get("__file__") for module in list(sys.modules.values()))
    return [file for file in files if isinstance(file, str) and file.startswith(top) and "site-packages" not in file]


def _git(folder: Path, *arguments: str) -> list[str]:
    # Inside a Git hook, these variables may name another repository.
    env = {name: value for name, value in os.environ.items() if name not in ("GIT_DIR", "GIT_INDEX_FILE")}
    command = ["git", "--no-optional-locks", "--literal-pathspecs", *arguments]
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, timeout=_TIMEOUT_SECONDS, check=True)
    return os.fsdecode(done.stdout).splitlines()
