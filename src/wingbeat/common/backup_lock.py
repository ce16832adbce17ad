"""Keeps a prune from deleting files that a running backup's snapshot refers to.

Both lock the data folder's `layout`. It exists already, so a backup creates no file that the server could not open.
"""

from __future__ import annotations

import contextlib
import fcntl
from collections.abc import Iterator
from pathlib import Path


def for_backup(data_dir: Path) -> contextlib.AbstractContextManager[None]:
    """Waits for a prune that has begun."""
    return _locked(data_dir, "rb", fcntl.LOCK_SH)


def for_prune(data_dir: Path) -> contextlib.AbstractContextManager[None]:
    """Raises BlockingIOError during a backup."""
    return _locked(data_dir, "r+b", fcntl.LOCK_EX | fcntl.LOCK_NB)


@contextlib.contextmanager
def _locked(data_dir: Path, mode: str, operation: int) -> Iterator[None]:
    layout = data_dir / "layout"
    if not layout.exists():  # `serve` has no data folder.
        yield
        return
    with layout.open(mode) as file:
        fcntl.flock(file, operation)
        yield
