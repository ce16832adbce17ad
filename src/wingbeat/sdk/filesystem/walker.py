"""The one way to visit a tree that a task wrote, and that may therefore have any depth, modes, links and names.

Folders are opened by descriptor, one name at a time. So no link is followed and no path is too long, even while the
task changes the tree. The owner's access is restored where it is missing.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import stat
from collections.abc import Callable, Iterator, Sequence
from typing import BinaryIO, NamedTuple

READ, WRITE = stat.S_IRUSR | stat.S_IXUSR, stat.S_IRWXU
"""The access to folders that a caller needs."""
_FOLDER = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_GONE = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
"""Removed, or replaced with a file or a link."""

OnError = Callable[[str, OSError], None]
"""Gets a path below the top of the tree."""


class NotAFile(FileNotFoundError):
    """A folder, link, pipe or socket is where a regular file should be."""


def change_mode(parent: int | None, name: str, new: Callable[[os.stat_result], int]) -> None:
    """Only of a folder or a regular file. Best effort: some file systems have no modes, and a container may leave files
    of another user."""
    with contextlib.suppress(OSError, NotImplementedError), contextlib.ExitStack() as stack:
        pinned = hasattr(os, "O_PATH")  # A task may replace the entry with a link between the check and the change.
        if pinned:
            descriptor = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=parent)
            stack.callback(os.close, descriptor)
            info, name = os.fstat(descriptor), f"/proc/self/fd/{descriptor}"
        else:
            info = os.lstat(name, dir_fd=parent)
        mode = stat.S_IMODE(new(info))
        if mode != stat.S_IMODE(info.st_mode) and (stat.S_ISDIR(info.st_mode) or stat.S_ISREG(info.st_mode)):
            os.chmod(name, mode, dir_fd=parent, follow_symlinks=pinned)


def grant(parent: int | None, name: str, access: int) -> None:
    """Give the owner `access` to a folder, or read access to a file."""

    def new(info: os.stat_result) -> int:
        return _folder_mode(info, access) if stat.S_ISDIR(info.st_mode) else info.st_mode | stat.S_IRUSR

    change_mode(parent, name, new)


def _folder_mode(info: os.stat_result, access: int) -> int:
    """A change always gives full access. Otherwise a reader's could undo that of a removal at the same time."""
    return info.st_mode | WRITE if ~info.st_mode & access else info.st_mode


def make_usable(folder: int, access: int) -> os.stat_result:
    """As `grant`, for an open folder. Returns its status."""
    info = os.fstat(folder)
    if not ~info.st_mode & access:
        return info
    with contextlib.suppress(OSError):
        os.fchmod(folder, _folder_mode(info, access))
    return os.fstat(folder)


def open_entry(parent: int | None, name: str, flags: int, access: int = READ) -> int:
    """`os.open` for reading. It follows no link, and does not wait for the writer of a pipe."""
    flags |= os.O_NOFOLLOW | os.O_NONBLOCK
    try:
        return os.open(name, flags, dir_fd=parent)
    except PermissionError:
        if parent is not None:
            make_usable(parent, READ)
        grant(parent, name, access)
        return os.open(name, flags, dir_fd=parent)


def open_file(parent: int | None, name: str) -> BinaryIO:
    """For reading. Raises NotAFile."""
    try:
        descriptor = open_entry(parent, name, os.O_RDONLY)
    except OSError as error:
        if error.errno not in (errno.ELOOP, errno.ENXIO, errno.EOPNOTSUPP):  # a link or a socket
            raise
    else:
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            return open(descriptor, "rb")
        os.close(descriptor)
    raise NotAFile(errno.ENOENT, "Not a regular file", name)


class Cursor:
    """A position in a tree. It holds two descriptors at any depth."""

    def __init__(self, top: str | os.PathLike[str], *, dir_fd: int | None = None, access: int = READ) -> None:
        self._access = access
        self._top, info = self._open(dir_fd, os.fspath(top))
        self._infos = [info]
        self.names: list[str] = []
        """Of the folders from the top to the position."""
        self.descriptor = self._top

    def __enter__(self) -> Cursor:
        return self

    def __exit__(self, *_: object) -> None:
        self._move(self._top)
        os.close(self._top)

    @property
    def info(self) -> os.stat_result:
        return self._infos[-1]

    def enter(self, name: str, *, create: bool = False) -> None:
        """Raises OSError, and then stays where it was."""
        if create:
            with contextlib.suppress(FileExistsError):
                os.mkdir(name, dir_fd=self.descriptor)
        below, info = self._open(self.descriptor, name)
        self._move(below)
        self.names.append(name)
        self._infos.append(info)

    def leave(self, on_error: OnError = lambda *_: None) -> None:
        """Go to the parent. If folders were moved or removed meanwhile, go to the deepest parent that remains."""
        del self.names[-1], self._infos[-1]
        if self.names:
            with contextlib.suppress(OSError):
                self._move(os.open("..", _FOLDER, dir_fd=self.descriptor))
                if os.path.samestat(os.fstat(self.descriptor), self.info):
                    return
        names, self.names = self.names, []
        del self._infos[1:]
        self._move(self._top)
        for name in names:
            try:
                self.enter(name)
            except OSError as error:
                if error.errno not in _GONE:
                    on_error("/".join([*self.names, name]), error)
                return

    def go_to(self, names: Sequence[str]) -> None:
        """Creates the folders that are missing."""
        while self.names != list(names[: len(self.names)]):
            self.leave()
        for name in names[len(self.names) :]:
            self.enter(name, create=True)

    def _move(self, descriptor: int) -> None:
        if self.descriptor != self._top:
            os.close(self.descriptor)
        self.descriptor = descriptor

    def _open(self, parent: int | None, name: str) -> tuple[int, os.stat_result]:
        folder = open_entry(parent, name, _FOLDER, self._access)
        return folder, make_usable(folder, self._access)


def restore_folder(root: str | os.PathLike[str], path: str) -> None:
    """Give the owner full access to the folder `path` below the trusted `root`, and to those on the way to it."""
    try:
        if not ~os.lstat(os.path.join(root, path)).st_mode & WRITE:
            return
    except OSError as error:
        if error.errno != errno.EACCES:
            return
    with contextlib.suppress(OSError), Cursor(root, access=WRITE) as cursor:
        for name in path.split("/"):
            cursor.enter(name)


class Folder(NamedTuple):
    path: str
    """Below the top: empty, or ending in a slash."""
    descriptor: int
    """It and the entries' `stat` work only until the walk continues."""
    entries: list[os.DirEntry[str]]
    """Their `path` is only their name. A folder that the caller removes from this list is not entered."""


def log_errors(top: str | os.PathLike[str]) -> OnError:
    def log(path: str, error: OSError) -> None:
        logging.getLogger(__name__).warning("skipped %s: %s", printable(os.path.join(top, path)), error.strerror)

    return log


def raise_errors(path: str, error: OSError) -> None:
    raise OSError(error.errno, error.strerror, printable(path))


def printable(path: str) -> str:
    """For a message: one line of valid UTF-8, and not too long."""
    text = "".join(each if each.isprintable() else ascii(each)[1:-1] for each in path[:300])
    return text if len(path) <= 300 else f"{text}..."


@contextlib.contextmanager
def reporting(on_error: OnError, path: str) -> Iterator[None]:
    """For work on one entry. That the entry is gone is no error."""
    try:
        yield
    except OSError as error:
        if error.errno not in _GONE:
            on_error(path, error)


def walk(
    top: str | os.PathLike[str],
    *,
    dir_fd: int | None = None,
    access: int = READ,
    on_error: OnError | None = None,
    on_leave: Callable[[int, str, str], None] | None = None,
) -> Iterator[Folder]:
    """Each folder before its subfolders; nothing if `top` is not a folder. A folder that cannot be read goes to
    `on_error`, or else to the log. After everything below a subfolder, `on_leave` gets its parent, name and path."""
    report = on_error or log_errors(top)
    with contextlib.ExitStack() as stack:
        cursor = None
        with reporting(report, ""):
            cursor = stack.enter_context(Cursor(top, dir_fd=dir_fd, access=access))
        path = ""
        pending: list[tuple[int, list[str]]] = []  # for each level: the length of its path, and its subfolders
        while cursor is not None:
            if len(pending) == len(cursor.names):
                folder = Folder(path, cursor.descriptor, [])
                with reporting(report, path), os.scandir(cursor.descriptor) as entries:
                    folder.entries.extend(entries)
                yield folder
                pending.append((len(path), [each.name for each in folder.entries if is_folder(each)]))
            elif pending[-1][1]:
                name = pending[-1][1].pop()
                with reporting(report, path + name):
                    cursor.enter(name)
                    path += name + "/"
            elif cursor.names:
                cursor.leave(report)
                depth = len(cursor.names)
                name = path[pending[depth][0] :].partition("/")[0]
                path = path[: pending[depth][0]]
                del pending[depth + 1 :]
                if on_leave:
                    on_leave(cursor.descriptor, name, path + name)
            else:
                return


def is_folder(entry: os.DirEntry[str]) -> bool:
    try:
        return entry.is_dir(follow_symlinks=False)
    except OSError:
        return False


def with_status(folder: Folder, on_error: OnError) -> Iterator[tuple[str, os.stat_result]]:
    """The name and `lstat` of each entry that still exists."""
    for entry in folder.entries:
        try:
            info = entry.stat(follow_symlinks=False)
        except OSError as error:
            if error.errno not in _GONE:
                on_error(folder.path + entry.name, error)
        else:
            yield entry.name, info


def statuses(top: str | os.PathLike[str], on_error: OnError | None = None) -> Iterator[tuple[str, os.stat_result]]:
    """The path and `lstat` of everything below `top`."""
    report = on_error or log_errors(top)
    for folder in walk(top, on_error=report):
        for name, info in with_status(folder, report):
            yield folder.path + name, info
