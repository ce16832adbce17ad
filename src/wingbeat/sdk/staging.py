"""Atomic writes to a storage folder: content is staged in its `.incoming` folder, then renamed into place.

A writer holds a lock on what it stages. The kernel releases it when the writer dies, which is how `sweep` recognizes
leftovers.

A rename cannot leave its mount. A sandbox that sees only its project therefore stages at the top of the target's mount,
and leaves a link to that place in its `.incoming`, which is `.incoming/projects/<project>` on the host.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import time
from collections.abc import Iterator

from . import trees
from .removal import remove_tree
from .visibility import INCOMING as INCOMING
from .visibility import writable_mount

PROJECTS = "projects"
_UNLOCKED_SECONDS = 2
"""An entry is created before it is locked, so the sweep ignores new ones."""
_WITHOUT_LOCKS_SECONDS = 24 * 3600


def _new_name(root: str, target: str, suffix: str = "") -> str:
    name, incoming = os.urandom(12).hex() + suffix, os.path.join(root, INCOMING)
    if target and (mount := writable_mount(root, target)):
        link, incoming = os.path.join(incoming, name), os.path.join(mount, trees.MOUNT_STAGING)
        os.symlink(os.path.relpath(incoming, root), link)
    if not os.access(incoming, os.F_OK):
        os.makedirs(incoming, mode=0o700, exist_ok=True)
    return os.path.join(incoming, name)


def _lock(descriptor: int) -> int:
    with contextlib.suppress(OSError):  # Some network file systems have no locks.
        fcntl.flock(descriptor, fcntl.LOCK_SH)
    return descriptor


def new_file(root: str, mode: int = 0o666, suffix: str = "", target: str = "") -> tuple[str, int]:
    """The path and descriptor of an empty staged file. It is safe from `sweep` while the descriptor is open."""
    path = _new_name(root, target, suffix)
    return path, _lock(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, mode))


@contextlib.contextmanager
def new_folder(root: str, target: str = "") -> Iterator[str]:
    """An empty staged folder. What is not published from it is removed after the block."""
    path = _new_name(root, target)
    os.mkdir(path)
    descriptor = _lock(os.open(path, os.O_RDONLY))
    try:
        yield path
    finally:
        remove_tree(path)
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
        folder = os.open(os.path.join(root, INCOMING), os.O_RDONLY)
        try:
            for name in set(os.listdir(folder)) - {PROJECTS}:
                with contextlib.suppress(OSError):
                    remove_abandoned(folder, name)
        finally:
            os.close(folder)


def is_new(folder: int, name: str) -> bool:
    return time.time() - os.lstat(name, dir_fd=folder).st_mtime < _UNLOCKED_SECONDS


def remove_abandoned(folder: int, name: str) -> bool:
    """Remove a staged entry unless its writer lives; returns whether it did. Only the server calls this."""
    if is_new(folder, name):
        return False
    descriptor = os.open(name, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW, dir_fd=folder)
    found = os.fstat(descriptor)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    except OSError:
        if time.time() - found.st_mtime <= _WITHOUT_LOCKS_SECONDS:
            return False
    finally:
        os.close(descriptor)
    return remove_tree(name, dir_fd=folder)
