"""Removing a tree that a task wrote, and that may therefore have any depth, modes and links."""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import stat
from typing import NamedTuple

_FOLDER = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


def remove_tree(path: str | os.PathLike[str], *, dir_fd: int | None = None) -> bool:
    """Remove a folder, file or link, and return whether it is gone. A failure is logged, not raised.

    Links are not followed, and only folders are made writable: a file may be a hard link that others share.
    """
    removal = _Removal()
    name = os.fspath(path)
    try:
        removal.remove(dir_fd, name)
    except FileNotFoundError:
        pass
    except OSError as error:
        if dir_fd is not None:
            with contextlib.suppress(OSError):
                name = os.path.join(os.readlink(f"/proc/self/fd/{dir_fd}"), name)
        logging.getLogger(__name__).warning("could not remove %s: %s", name, removal.first_error or error)
        return False
    return True


class _Level(NamedTuple):
    name: str
    identity: os.stat_result
    pending: list[str]


class _Removal:
    """Depth first, with only the current folder open, so that neither paths nor descriptors grow with the depth."""

    def __init__(self) -> None:
        self.first_error: OSError | None = None
        """The cause, where the top folder only reports that it is not empty."""

    def remove(self, parent: int | None, name: str) -> None:
        if _remove_leaf(parent, name):
            return
        folder, level = _enter(parent, name)
        levels = [level]
        try:
            while levels[-1].pending or len(levels) > 1:
                if levels[-1].pending:
                    folder = self._visit(folder, levels)
                else:
                    folder = _leave(folder, levels[-2].identity)
                    try:
                        os.rmdir(levels.pop().name, dir_fd=folder)
                    except OSError as error:
                        self._record(error)
        finally:
            os.close(folder)
        os.rmdir(name, dir_fd=parent)

    def _visit(self, folder: int, levels: list[_Level]) -> int:
        """Remove the next entry of `folder`, or descend into it. Returns the current folder."""
        name = levels[-1].pending.pop()
        try:
            if _remove_leaf(folder, name):
                return folder
            below, level = _enter(folder, name)
        except OSError as error:
            self._record(error)
            return folder
        levels.append(level)
        os.close(folder)
        return below

    def _record(self, error: OSError) -> None:
        if self.first_error is None and error.errno != errno.ENOENT:
            self.first_error = error


def _remove_leaf(parent: int | None, name: str) -> bool:
    """False for a folder that must be emptied first."""
    try:
        os.unlink(name, dir_fd=parent)
    except OSError:
        if not stat.S_ISDIR(os.lstat(name, dir_fd=parent).st_mode):
            raise
        try:
            os.rmdir(name, dir_fd=parent)
        except OSError:
            return False
    return True


def _enter(parent: int | None, name: str) -> tuple[int, _Level]:
    try:
        folder = os.open(name, _FOLDER, dir_fd=parent)
    except PermissionError:
        _restore_access(parent, name)
        folder = os.open(name, _FOLDER, dir_fd=parent)
    try:
        identity = os.fstat(folder)
        if ~identity.st_mode & stat.S_IRWXU:
            os.fchmod(folder, stat.S_IRWXU)
        os.lstat("..", dir_fd=folder)  # `_leave` needs search permission, which another user's folder may lack.
        return folder, _Level(name, identity, os.listdir(folder))
    except BaseException:
        os.close(folder)
        raise


def _restore_access(parent: int | None, name: str) -> None:
    """For a folder that cannot be opened. A task may replace it with a link at any time."""
    if not hasattr(os, "O_PATH"):
        os.chmod(name, stat.S_IRWXU, dir_fd=parent, follow_symlinks=False)
        return
    folder = os.open(name, os.O_PATH | _FOLDER, dir_fd=parent)
    try:
        os.chmod(f"/proc/self/fd/{folder}", stat.S_IRWXU)
    finally:
        os.close(folder)


def _leave(folder: int, expected: os.stat_result) -> int:
    """Exchange `folder` for its parent. If it was moved meanwhile, that parent may be outside the tree."""
    with contextlib.suppress(FileNotFoundError):
        parent = os.open("..", _FOLDER, dir_fd=folder)
        if os.path.samestat(os.fstat(parent), expected):
            os.close(folder)
            return parent
        os.close(parent)
    raise OSError(errno.EBUSY, "a folder was moved during the removal")
