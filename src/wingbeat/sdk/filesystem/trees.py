"""Listing and copying local files, with a bucket's view of a tree: only files exist, and they are sorted by name."""

from __future__ import annotations

import contextlib
import errno
import os
import stat
import sys
from collections.abc import Callable, Iterator

MOUNT_STAGING = ".wingbeat-incoming"
"""The staging folder of one mount of a sandbox. It is never listed."""
_FICLONE = 0x40049409
_CHUNK = 1 << 20


def _kind(entry: os.DirEntry[str]) -> str:
    """`file`, `folder`, `link` to a folder, or empty for sockets, pipes and broken links."""
    try:
        if entry.is_file():
            return "file"
        return ("link" if entry.is_symlink() else "folder") if entry.is_dir() else ""
    except OSError as error:
        if error.errno not in (errno.ELOOP, errno.ENOTDIR):
            raise
        return ""


def _is_cycle(link: str) -> bool:
    target = os.path.realpath(link)
    while link != (parent := os.path.dirname(link)):
        if (os.path.realpath(link := parent) + "/").startswith(target.rstrip("/") + "/"):
            return True
    return False


def _refuse_upload(path: str) -> None:
    """For an entry that is neither a file, a link to a file nor a folder. Raises ValueError, unless it is gone."""
    if os.path.isdir(path):
        what, todo = "a symbolic link to a folder", "replace it with a copy of that folder, or remove it"
    elif os.path.exists(path):
        what, todo = "a pipe, socket or device", "remove it"
    elif os.path.islink(path):
        what, todo = "a broken symbolic link", f"restore its target {os.readlink(path)}, or remove it"
    else:
        return
    raise ValueError(f"{path} is {what}, which an upload cannot store; {todo}")


def children(folder: str, *, upload: bool = False) -> tuple[list[os.DirEntry[str]], list[os.DirEntry[str]]]:
    """The files and the folders in `folder`. For an `upload`, raises ValueError if it would leave an entry out."""
    files, folders = [], []
    with os.scandir(folder) as entries:
        for entry in sorted(entries, key=lambda each: each.name):
            if entry.name == MOUNT_STAGING:
                continue
            kind = _kind(entry)
            if kind == "file":
                files.append(entry)
            elif upload and kind != "folder":
                _refuse_upload(entry.path)
            elif kind == "folder" or (kind == "link" and not _is_cycle(entry.path)):
                folders.append(entry)
    return files, folders


def _folders(top: str, *, upload: bool = False) -> Iterator[tuple[str, list[os.DirEntry[str]]]]:
    """Each folder before its subfolders: its relative path, empty or ending in a slash, and its files."""
    pending = [""]
    while pending:
        below = pending.pop()
        files, folders = children(f"{top}/{below[:-1]}" if below else top, upload=upload)
        yield below, files
        pending += [f"{below}{entry.name}/" for entry in reversed(folders)]


def files_below(folder: str, *, upload: bool = False) -> Iterator[str]:
    """Relative paths."""
    return (below + entry.name for below, files in _folders(folder, upload=upload) for entry in files)


def has_files(folder: str) -> bool:
    pending = [folder]
    while pending:
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            with os.scandir(path := pending.pop()) as entries:
                if any(_kind(entry) == "file" for entry in entries):
                    return True
            pending += [entry.path for entry in children(path)[1]]
    return False


def copy_content(source: int, target: int) -> None:
    """Between descriptors, in constant memory: by reflink or in the kernel where possible."""
    if sys.platform == "linux":
        import fcntl  # Clients on Windows list folders too.

        try:
            fcntl.ioctl(target, _FICLONE, source)
            return
        except OSError:
            pass
        with contextlib.suppress(OSError):  # The loop below continues, or raises the error again.
            while os.sendfile(target, source, None, 1 << 30):
                pass
            return
    with open(target, "wb", closefd=False) as writer:
        while chunk := os.read(source, _CHUNK):
            writer.write(chunk)


def mode_of_copy(source: int) -> int:
    """A copy stays executable or private, and is always writable."""
    return stat.S_IMODE(os.fstat(source).st_mode) & 0o777 | 0o600


def copy(source: str, target: str, *, sync: bool = False) -> None:
    """`target` must not exist."""
    reader = os.open(source, os.O_RDONLY)
    try:
        writer = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode_of_copy(reader))
        try:
            copy_content(reader, writer)
            if sync:
                os.fsync(writer)
        finally:
            os.close(writer)
    finally:
        os.close(reader)


def replace_with_copy(source: str, target: str, *, sync: bool = False) -> None:
    """`target` is the previous file or the whole copy, never a part."""
    partial = os.path.join(os.path.dirname(target), f".{os.urandom(8).hex()}.part")
    try:
        copy(source, partial, sync=sync)
        os.replace(partial, target)
    except BaseException:
        with contextlib.suppress(OSError):
            os.unlink(partial)
        raise


def replace_with_link(source: str, target: str) -> None:
    """A symbolic link: a hard one cannot cross the mounts of a replica."""
    with contextlib.suppress(FileNotFoundError):
        os.unlink(target)
    os.symlink(source, target)


def copy_folder(source: str, target: str, copy_file: Callable[[str, str], None] = replace_with_copy) -> None:
    """Merge `source` into `target`, with its empty folders: those in a Dir stored by release 0.1 belong to it."""
    for below, files in _folders(source):
        os.makedirs(f"{target}/{below}", exist_ok=True)
        for entry in files:
            copy_file(entry.path, f"{target}/{below}{entry.name}")
