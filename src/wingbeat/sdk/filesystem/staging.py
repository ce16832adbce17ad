"""Atomic writes to a storage folder: content is staged in its `.incoming` folder, then renamed into place.
The content is synced before the rename, and the folder after it. Otherwise a power failure could leave an empty file
under the final name, or none, although its action has succeeded. File systems save new parents with a synced folder.

Each entry is named after its owner (`owners.py`), and the server removes it once that has ended. A writer that loses
any part of its entry fails.

A rename cannot leave its mount. A sandbox that sees only its project therefore stages at the top of the target's mount,
and leaves a link to that place in its `.incoming`, which is `.incoming/projects/<project>` on the host.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from . import owners, trees
from .removal import remove_tree
from .visibility import INCOMING as INCOMING
from .visibility import writable_mount

PROJECTS = "projects"
_CONCURRENT_SYNCS = 16


def _lost(target: str) -> FileNotFoundError:
    why = f"the upload was removed from {INCOMING} before it finished (its task ended, or it was idle for a day)"
    return FileNotFoundError(errno.ENOENT, f"{why}; write it again", target)


def _new_name(root: str, target: str, suffix: str = "") -> str:
    name, incoming = owners.new_name() + suffix, os.path.join(root, INCOMING)
    if target and (mount := writable_mount(root, target)):
        link, incoming = os.path.join(incoming, name), os.path.join(mount, trees.MOUNT_STAGING)
        os.symlink(os.path.relpath(incoming, root), link)
    if not os.access(incoming, os.F_OK):
        os.makedirs(incoming, mode=0o700, exist_ok=True)
    return os.path.join(incoming, name)


def _lock(descriptor: int) -> int:
    """For a server on this host that cannot observe the owner, as when two share the storage."""
    with contextlib.suppress(OSError):  # Some network file systems have no locks.
        fcntl.flock(descriptor, fcntl.LOCK_SH)
    return descriptor


def new_file(root: str, mode: int = 0o666, suffix: str = "", target: str = "") -> tuple[str, int]:
    """The path and descriptor of an empty staged file."""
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
    _move(staged, target)
    _sync(os.path.dirname(target), target)


def _move(staged: str, target: str) -> None:
    if not os.access(parent := os.path.dirname(target), os.F_OK):
        os.makedirs(parent, exist_ok=True)
    try:
        os.replace(staged, target)
    except OSError as error:
        if error.errno == errno.ENOENT and os.path.isdir(parent):
            raise _lost(target) from None
        if error.errno != errno.EXDEV:  # Another disk is mounted inside the storage folder.
            raise
        trees.replace_with_copy(staged, target, sync=True)
        os.unlink(staged)


def _sync(path: str, target: str) -> None:
    try:
        descriptor = os.open(path, os.O_RDONLY)
    except FileNotFoundError:
        raise _lost(target) from None
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _sync_all(paths: Collection[str], target: str) -> None:
    """Concurrent syncs share the disk's flushes."""
    with ThreadPoolExecutor(_CONCURRENT_SYNCS) as threads:
        list(threads.map(lambda path: _sync(path, target), paths))


def _publish_folder(staged: str, target: str, names: Sequence[str]) -> None:
    """Move the files `names` of a staged folder below `target`: all at once if it is new, otherwise one by one."""
    _sync_all([os.path.join(staged, name) for name in names], target)
    try:
        os.makedirs(os.path.dirname(target), exist_ok=True)
        os.rename(staged, target)
    except OSError:
        _merge_folder(staged, target, names)
    else:
        _sync(os.path.dirname(target), target)


def _merge_folder(staged: str, target: str, names: Sequence[str]) -> None:
    for name in names:
        prepare(os.path.join(target, name))
    for name in names:
        _move(os.path.join(staged, name), os.path.join(target, name))
    _sync_all({os.path.dirname(os.path.join(target, name)) for name in names}, target)


def upload_folder(root: str, source: str, target: str) -> None:
    """Store all files of the local folder `source` below `target`, or raise OSError."""
    with new_folder(root, target) as staged:
        names: list[str] = []
        sizes = Counter({"": 0})  # the number of entries that each staged folder must have
        try:
            for name in trees.files_below(source, upload=True):
                if (parent := name.rpartition("/")[0]) not in sizes:
                    _make_subfolder(staged, parent, sizes)
                trees.copy(f"{source}/{name}", f"{staged}/{name}")
                sizes[parent] += 1
                names.append(name)
            if not all(_has_entries(f"{staged}/{below}", size) for below, size in sizes.items()):
                raise _lost(target)
        except OSError as error:
            if error.errno in (errno.ENOENT, errno.ESTALE) and str(error.filename).startswith(staged):
                raise _lost(target) from None
            raise
        _publish_folder(staged, target, names)


def _has_entries(folder: str, count: int) -> bool:
    if count == 1:  # On a network file system, a refused rmdir is one request, and a listing is several.
        try:
            os.rmdir(folder)
        except OSError as error:
            if error.errno == errno.ENOTEMPTY:
                return True
        else:
            return False
    return len(os.listdir(folder)) >= count


def _make_subfolder(staged: str, below: str, sizes: Counter[str]) -> None:
    """Unlike `os.makedirs`, this never creates a folder a second time."""
    missing = []
    while below not in sizes:
        missing.append(below)
        below = below.rpartition("/")[0]
    for each in reversed(missing):
        sizes[each] = 0
        with contextlib.suppress(FileExistsError):  # The file system ignores case.
            os.mkdir(f"{staged}/{each}")
            sizes[each.rpartition("/")[0]] += 1


@contextlib.contextmanager
def library_output(root: str, target: str) -> Iterator[str]:
    """A path at which a library writes a file or a folder, which becomes `target` after the block.

    Libraries create missing parents and carry on, so a sentinel file shows that the staged folder is still the first.
    """
    with new_folder(root, target) as folder:
        staged, sentinel = f"{folder}/frame", f"{folder}/intact"
        os.close(os.open(sentinel, os.O_WRONLY | os.O_CREAT, 0o600))
        yield staged
        names = list(trees.files_below(staged)) if os.path.isdir(staged) else None
        is_file = names is None and os.path.exists(staged)
        try:
            os.unlink(sentinel)  # A lookup could be answered from this host's cache.
        except FileNotFoundError:
            raise _lost(target) from None
        if names is not None:
            _publish_folder(staged, target, names)
        elif is_file:
            prepare(target)
            _sync(staged, target)
            publish(staged, target)
