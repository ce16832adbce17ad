"""Copies that replace their destination. They never write into an existing file, which may be a hard link, or through
a symbolic link. Their owner may change them, also if the source is write-protected."""

from __future__ import annotations

import shutil
import stat
from pathlib import Path


def copy_tree(source: Path, destination: Path) -> None:
    """Merges a folder into `destination`. Links are copied as links."""
    if destination.is_symlink():
        destination.unlink()
    destination.mkdir(parents=True, exist_ok=True)
    for entry in source.iterdir():
        copy = copy_tree if entry.is_dir() and not entry.is_symlink() else copy_file
        copy(entry, destination / entry.name)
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
