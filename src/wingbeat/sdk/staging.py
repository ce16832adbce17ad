"""Atomic writes to a storage folder: content is staged in its `.incoming` folder, then renamed into place.

A writer holds a lock on what it stages. The kernel releases it when the writer dies, which is how `sweep` recognizes
leftovers.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import shutil
import time
from collections.abc import Iterator

from . import trees

INCOMING = ".incoming"
_UNLOCKED_SECONDS = 2
"""An entry is created before it is locked, so the sweep ignores new ones."""
_WITHOUT_LOCKS_SECONDS = 24 * 3600


def _new_name(root: str) -> str:
    incoming = os.path.join(root, INCOMING)
    if not os.access(incoming, os.F_OK):
        os.makedirs(incoming, mode=0o700, exist_ok=True)
    return os.path.join(incoming, os.urandom(12).hex())


def _lock(descriptor: int) -> int:
    with contextlib.suppress(OSError):  # Some network file systems have no locks.
        fcntl.flock(descriptor, fcntl.LOCK_SH)
    return descriptor


def new_file(root: str, mode: int = 0o666, suffix: str = "") -> tuple[str, int]:
    """The path and descriptor of an empty staged file. It is safe from `sweep` while the descriptor is open."""
    path = _new_name(root) + suffix
    return path, _lock(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, mode))


@contextlib.contextmanager
def new_folder(root: str) -> Iterator[str]:
    """An empty staged folder. What is not published from it is removed after the block."""
    path = _new_name(root)
    os.mkdir(path)
    descriptor = _lock(os.open(path, os.O_RDONLY))
    try:
        yield path
    finally:
        shutil.rmtree(path, ignore_errors=True)
        os.close(descriptor)


def prepare(target: str) -> None:
    """Raises OSError if no object can be published at `target`."""
    parent = os.path.dirname(target)
    if not os.access(parent + "/", os.W_OK):
        while parent and not os.path.lexists(parent):
            parent = os.path.dirname(parent)
        if not os.path.isdir(parent):
            raise NotADirectoryError(errno.ENOTDIR, "part of the path is a stored file; choose another name", target)
        if not os.access(parent, os.W_OK):
            raise PermissionError(errno.EACCES, "stored data is read-only; write to File.new_remote() instead", target)
    if os.path.isdir(target):
        try:
            os.rmdir(target)
        except OSError:
            raise IsADirectoryError(errno.EISDIR, "this path is a stored folder; choose another name", target) from None


def publish(staged: str, target: str) -> None:
    """Make a staged file the object `target`, which `prepare` has accepted. Its folder is created only now, so that
    an unfinished write leaves none."""
    if not os.access(parent := os.path.dirname(target), os.F_OK):
        os.makedirs(parent, exist_ok=True)
    try:
        os.replace(staged, target)
    except OSError as error:
        if error.errno != errno.EXDEV:  # Another disk is mounted inside the storage folder.
            raise
        trees.replace_with_copy(staged, target)
        os.unlink(staged)


def publish_folder(staged: str, target: str) -> None:
    """Move the files of a staged folder below `target`: all at once if it is new, otherwise one by one."""
    with contextlib.suppress(OSError):
        os.makedirs(os.path.dirname(target), exist_ok=True)
        os.rename(staged, target)
        return
    names = list(trees.files_below(staged))
    for name in names:
        prepare(os.path.join(target, name))
    for name in names:
        publish(os.path.join(staged, name), os.path.join(target, name))


def sweep(root: str) -> None:
    """Remove what killed writers left."""
    with contextlib.suppress(OSError):
        for entry in list(os.scandir(os.path.join(root, INCOMING))):
            with contextlib.suppress(OSError):
                if not _abandoned(entry):
                    continue
                if entry.is_dir(follow_symlinks=False):
                    shutil.rmtree(entry.path)
                else:
                    os.unlink(entry.path)


def _abandoned(entry: os.DirEntry[str]) -> bool:
    age = time.time() - entry.stat(follow_symlinks=False).st_mtime
    if age < _UNLOCKED_SECONDS:
        return False
    descriptor = os.open(entry.path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    except OSError:
        return age > _WITHOUT_LOCKS_SECONDS
    finally:
        os.close(descriptor)
    return True
