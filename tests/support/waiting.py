"""Polling with a deadline, and reading a folder that is still changing."""

import contextlib
import fnmatch
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any


def until(condition: Callable[[], Any], seconds: float, what: str | Callable[[], str], interval: float = 0.05) -> Any:
    """Poll until `condition` returns a true value, and return it. `what` describes a timeout; it may be a function."""
    deadline = time.monotonic() + seconds
    while not (found := condition()):
        assert time.monotonic() < deadline, f"not within {seconds} s: {what() if callable(what) else what}"
        time.sleep(interval)
    return found


def find(folder: Path, pattern: str) -> list[Path]:
    """Like `rglob`, for a running server's folder: a subfolder that is removed meanwhile is skipped."""
    walked = os.walk(folder)
    return [Path(root, name) for root, folders, files in walked for name in fnmatch.filter(folders + files, pattern)]


def files_containing(folder: Path, text: str) -> list[Path]:
    """Searches a running server's folder. A file that is removed meanwhile is skipped."""
    found = []
    for path in find(folder, "*"):
        with contextlib.suppress(FileNotFoundError):
            if path.is_file() and text.encode() in path.read_bytes():
                found.append(path)
    return found
