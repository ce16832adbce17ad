"""Which files a backup holds. Everything in the data folder is included unless it is listed here."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterator
from fnmatch import fnmatchcase
from pathlib import Path

STAGING = ".restoring"
_EXCLUDED = (
    *("caches", "reserve"),
    # These name processes or the server itself. With them, a restored server would adopt the original's tasks.
    *("id", "lock", "server.json", "stop.json", "flyte.yaml", "locations.json*", "attempts"),
    *("apps/replicas/*/app.json*", "apps/data-plane/*", "auth/owner.token", "auth/server.*"),
    # Environments hold absolute paths, and are rebuilt from their recipes.
    *("images/envs", "images/leases", "images/locks"),
    *("images/files", "images/work", "images/homes", "images/sizes"),
    # These have their own sections.
    *("wingbeat.db*", "storage"),
    *("server.log*", "transfer/incoming", "lost+found", STAGING),
)
_INCLUDED = "apps/data-plane/authority.*"


def is_excluded(name: str) -> bool:
    """`name` is relative to the data folder."""
    matches = (fnmatchcase(name, pattern) or name.startswith(pattern + "/") for pattern in _EXCLUDED)
    return any(matches) and not fnmatchcase(name, _INCLUDED)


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
