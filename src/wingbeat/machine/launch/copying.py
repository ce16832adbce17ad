"""Copies that replace their destination. They never write into an existing file, which may be a hard link."""

from __future__ import annotations

import shutil
from pathlib import Path


def copy_tree(source: Path, destination: Path) -> None:
    """Merges a folder into `destination`. Links are copied as links."""
    destination.mkdir(parents=True, exist_ok=True)
    for entry in source.iterdir():
        copy = copy_tree if entry.is_dir() and not entry.is_symlink() else copy_file
        copy(entry, destination / entry.name)
    shutil.copystat(source, destination)


def copy_file(source: Path, destination: Path) -> None:
    destination.unlink(missing_ok=True)
    shutil.copy2(source, destination, follow_symlinks=False)
