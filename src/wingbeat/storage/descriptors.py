"""Opens folders without following symbolic links. A task can replace a path with a link after it was checked."""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Iterator, Sequence
from pathlib import Path

_FOLDER = os.O_RDONLY | os.O_DIRECTORY


@contextlib.contextmanager
def open_folder(root: str | Path, parts: Sequence[str], *, create: bool = False, sync: bool = False) -> Iterator[int]:
    """A descriptor of the folder `parts` below the trusted `root`. With `sync`, the folders that it creates are
    durable. Raises OSError; ENOTDIR or ELOOP for a link."""
    folder = os.open(root, _FOLDER)
    try:
        for name in parts:
            try:
                below = os.open(name, _FOLDER | os.O_NOFOLLOW, dir_fd=folder)
            except FileNotFoundError:
                if not create:
                    raise
                with contextlib.suppress(FileExistsError):
                    os.mkdir(name, dir_fd=folder)
                if sync:
                    os.fsync(folder)
                below = os.open(name, _FOLDER | os.O_NOFOLLOW, dir_fd=folder)
            os.close(folder)
            folder = below
        yield folder
    finally:
        os.close(folder)


def walk(parent: int | None, name: str, *, top_down: bool) -> Iterator[tuple[int, os.DirEntry[str]]]:
    """Every entry below the folder `name`, with a descriptor of its folder. Nothing if `name` is not a folder."""
    try:
        folder = os.open(name, _FOLDER | os.O_NOFOLLOW, dir_fd=parent)
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EACCES):
            raise
        return
    try:
        for entry in list(os.scandir(folder)):
            if top_down:
                yield folder, entry
            if entry.is_dir(follow_symlinks=False):
                yield from walk(folder, entry.name, top_down=top_down)
            if not top_down:
                yield folder, entry
    finally:
        os.close(folder)
