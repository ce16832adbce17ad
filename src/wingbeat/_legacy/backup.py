"""The functions of `wingbeat.backup` that only released callers use."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path

from wingbeat.backup.archive import Manifest
from wingbeat.backup.restore import restore_to


def walk(
    root: Path, skip: Callable[[str], bool], *, follow_links: bool, prefix: str = ""
) -> Iterator[tuple[str, os.stat_result]]:
    """Relative names below `root`, each directory after its content. What is deleted meanwhile is left out."""
    with os.scandir(root / prefix) as entries:
        for entry in entries:
            name = prefix + entry.name
            if skip(name):
                continue
            try:
                found = entry.stat(follow_symlinks=follow_links)
                if stat.S_ISDIR(found.st_mode):
                    yield from walk(root, skip, follow_links=follow_links, prefix=name + "/")
            except FileNotFoundError:
                continue
            yield name, found


def restore_backup(source: Path, data_dir: Path, postgresql: str = "") -> Manifest:
    """Restore into a new or empty folder, and into SQLite or an empty PostgreSQL database. Raises BackupError."""
    return restore_to(source, data_dir, postgresql).manifest
