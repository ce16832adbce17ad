"""`wingbeat.backup.files.walk`, for released callers."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path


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
