"""Write protection for finished data in a storage folder, whose real paths tasks and clients know.

Directories are protected too: their mode is what stops a rename or a deletion. See docs/decisions/0003-raw-data.md.
"""

from __future__ import annotations

import contextlib
import os
import stat
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path

_adding = threading.Lock()


def set_writable(path: Path, writable: bool) -> None:
    """Best effort: some file systems have no modes, and a container may leave files of another user."""
    with contextlib.suppress(OSError):
        found = path.lstat()
        is_directory = stat.S_ISDIR(found.st_mode)
        # Through a symbolic or hard link, the change would reach a file outside the storage.
        if is_directory or (stat.S_ISREG(found.st_mode) and found.st_nlink == 1):
            mode = stat.S_IMODE(found.st_mode)
            path.chmod(mode | (0o700 if is_directory else 0o200) if writable else mode & ~0o222)


def set_tree_writable(top: Path, writable: bool, *, files: bool = True) -> None:
    """Apply `set_writable` to `top` and everything below it. Deleting a tree does not need its `files` writable."""
    if top.is_symlink():
        return
    set_writable(top, writable)
    for folder, folders, names in os.walk(top):
        for name in folders + names if files else folders:
            set_writable(Path(folder, name), writable)


@contextlib.contextmanager
def adding_to(folders: Sequence[Path]) -> Iterator[None]:
    """Make `folders` writable for the block and read-only afterwards. The block may create them."""
    with _adding if folders else contextlib.nullcontext():
        try:
            for folder in folders:
                set_writable(folder, True)
            yield
        finally:
            for folder in folders:
                set_writable(folder, False)
