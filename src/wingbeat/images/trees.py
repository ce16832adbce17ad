"""Walking and cloning the folder of an environment. Its links are the image's, and are never followed."""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path

from wingbeat.machine.launch.copying import copy_file

WRITE = stat.S_IWUSR | stat.S_IWGRP | stat.S_IWOTH
CANNOT_LINK = (errno.EXDEV, errno.EPERM, errno.EMLINK, errno.ENOTSUP)

Identity = tuple[int, int, int, int]


def identity(info: os.stat_result) -> Identity:
    """Equal for the hard links of a file, until it is edited or its permissions change."""
    return info.st_ino, info.st_size, info.st_mtime_ns, info.st_mode


def walk(root: Path, *, ignore_errors: bool = False) -> Iterator[tuple[str, list[os.DirEntry[str]]]]:
    """Each folder before its subfolders: its path below `root`, empty or ending in a slash, and its entries. Entries
    that the caller removes from the list are not entered."""
    pending = [""]
    while pending:
        folder = pending.pop()
        try:
            entries = list(os.scandir(f"{root}/{folder}"))
        except OSError:
            if ignore_errors:
                continue
            raise
        yield folder, entries
        pending += [f"{folder}{entry.name}/" for entry in entries if entry.is_dir(follow_symlinks=False)]


def clone(source: Path, target: Path, skip: Callable[[str, str], bool]) -> set[Identity]:
    """Fill the empty folder `target` with writable folders and hard links, and return the identities of its files.
    `skip` gets a file's folder and name."""
    cloned = set()
    for folder, entries in walk(source):
        entries[:] = [entry for entry in entries if not skip(folder, entry.name)]
        if entries or not folder.endswith("/__pycache__/"):
            with contextlib.suppress(FileExistsError):
                os.mkdir(f"{target}/{folder}", stat.S_IMODE(os.stat(f"{source}/{folder}").st_mode) | stat.S_IRWXU)
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                continue
            path, info = f"{target}/{folder}{entry.name}", entry.stat(follow_symlinks=False)
            if stat.S_ISLNK(info.st_mode):
                os.symlink(os.readlink(entry), path)
                cloned.add(identity(os.lstat(path)))
            elif try_link(entry.path, path):
                cloned.add(identity(info))
            else:
                copy_file(Path(entry), Path(path))
    return cloned


def try_link(source: str, target: str) -> bool:
    """False if the file system does not allow this hard link."""
    try:
        os.link(source, target)
    except OSError as error:
        if error.errno not in CANNOT_LINK:
            raise
        return False
    return True


def copy_shared_files(directory: Path) -> None:
    """Replace each hard link with a writable copy."""
    for folder, entries in walk(directory):
        for entry in entries:
            if entry.is_file(follow_symlinks=False) and entry.stat().st_nlink > 1:
                copy_file(Path(entry), copy := directory / folder / ".wingbeat-copy")
                os.unlink(entry)  # Renaming over it would make ext4 write the copy out at once.
                copy.rename(entry)


@contextlib.contextmanager
def writable(folder: Path | str) -> Iterator[None]:
    mode = os.stat(folder).st_mode
    if mode & stat.S_IWUSR:
        yield
        return
    os.chmod(folder, mode | stat.S_IWUSR)
    try:
        yield
    finally:
        os.chmod(folder, mode)


def restore_access(folder: Path | str) -> None:
    """Give the owner full access to a folder."""
    mode = os.stat(folder).st_mode
    if ~mode & stat.S_IRWXU:
        os.chmod(folder, mode | stat.S_IRWXU)
