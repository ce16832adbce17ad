"""The Git commit of the code that a run starts with, for the results table."""

from __future__ import annotations

import inspect
import os
import subprocess
from pathlib import Path
from typing import Any

_TIMEOUT_SECONDS = 2
_HASH_LENGTH = 12
_HEAD = "# branch.oid "


def commit_of(task: Any) -> str:
    """A short hash, with `-dirty` if tracked files have changed. Empty unless Git tracks the task's file."""
    try:
        file = Path(inspect.getfile(inspect.unwrap(task.func))).resolve()
        _git(file.parent, "ls-files", "--error-unmatch", "--", file.name)
        status = _git(file.parent, "status", "--porcelain=v2", "--branch", "--no-ahead-behind", "--untracked-files=no")
    except (AttributeError, TypeError, OSError, subprocess.SubprocessError):
        return ""
    commit = status[0].removeprefix(_HEAD)
    if commit == "(initial)":
        return ""
    is_dirty = any(not line.startswith("#") for line in status)
    return commit[:_HASH_LENGTH] + ("-dirty" if is_dirty else "")


def _git(folder: Path, *arguments: str) -> list[str]:
    # Inside a Git hook, these variables may name another repository.
    env = {name: value for name, value in os.environ.items() if name not in ("GIT_DIR", "GIT_INDEX_FILE")}
    command = ["git", "--no-optional-locks", "--literal-pathspecs", *arguments]
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, timeout=_TIMEOUT_SECONDS, check=True)
    return os.fsdecode(done.stdout).splitlines()
