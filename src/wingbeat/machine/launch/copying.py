"""Copies that replace their destination. They never write into an existing file, which may be a hard link, or through
a symbolic link. Their owner may change them, also if the source is write-protected."""

from __future__ import annotations

import shutil
import stat
from pathlib import Path

_LARGE = 1 << 20


def copy_tree(source: Path, destination: Path, *, linked: Path | None = None) -> None:
    """Merges a folder into `destination`. Links are copied as links. Large files below `linked` are not copied, but
    linked to."""
    if destination.is_symlink():
        destination.unlink()
    destination.mkdir(parents=True, exist_ok=True)
    for entry in source.iterdir():
        info, target = entry.lstat(), destination / entry.name
        if stat.S_ISDIR(info.st_mode):
            copy_tree(entry, target, linked=linked)
        elif linked and info.st_size >= _LARGE and entry.is_relative_to(linked):
            target.unlink(missing_ok=True)
            target.symlink_to(entry)
        else:
            copy_file(entry, target)
    shutil.copystat(source, destination)
    _allow_writing(destination)


def copy_file(source: Path, destination: Path) -> None:
    destination.unlink(missing_ok=True)
    shutil.copy2(source, destination, follow_symlinks=False)
    _allow_writing(destination)


def _allow_writing(path: Path) -> None:
    mode = path.lstat().st_mode
    if not mode & stat.S_IWUSR and not stat.S_ISLNK(mode):
        path.chmod(mode | stat.S_IWUSR)
