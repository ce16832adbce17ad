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

from wingbeat.storage.descriptors import open_folder, walk

_adding = threading.Lock()
_ATTEMPT_DEPTH = 5
"""Raw data is in `<prefix>/<project>/<domain>/<run>/<action>/<attempt>`."""


def set_writable(path: Path, writable: bool) -> None:
    """Best effort: some file systems have no modes, and a container may leave files of another user."""
    _set_writable(None, str(path), writable)


def _set_writable(folder: int | None, name: str, writable: bool) -> None:
    with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
        if hasattr(os, "O_PATH"):  # A task may replace the entry with a link between the check and the change.
            descriptor = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=folder)
            stack.callback(os.close, descriptor)
            found, name = os.fstat(descriptor), f"/proc/self/fd/{descriptor}"
        else:
            found = os.lstat(name, dir_fd=folder)
        is_directory = stat.S_ISDIR(found.st_mode)
        # Through a symbolic or hard link, the change would reach a file outside the storage.
        if is_directory or (stat.S_ISREG(found.st_mode) and found.st_nlink == 1):
            mode = stat.S_IMODE(found.st_mode)
            os.chmod(name, mode | (0o700 if is_directory else 0o200) if writable else mode & ~0o222, dir_fd=folder)


def set_tree_writable(top: Path, writable: bool, *, files: bool = True, dir_fd: int | None = None) -> None:
    """Apply `set_writable` to `top` and everything below it. Deleting a tree does not need its `files` writable."""
    _set_writable(dir_fd, str(top), writable)
    with contextlib.suppress(OSError):
        for folder, entry in walk(dir_fd, str(top), top_down=True):
            if files or entry.is_dir(follow_symlinks=False):
                _set_writable(folder, entry.name, writable)


def set_raw_data_writable(attempt: Path, writable: bool) -> None:
    """For the raw data folder of an attempt, whose parents its task could have replaced with links."""
    prefix, parents = Path(*attempt.parts[:-_ATTEMPT_DEPTH]), attempt.parts[-_ATTEMPT_DEPTH:-1]
    with contextlib.suppress(OSError), open_folder(prefix, parents) as folder:
        set_tree_writable(Path(attempt.name), writable, dir_fd=folder)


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
