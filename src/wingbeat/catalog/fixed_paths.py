"""Input data at a path of the user's choice. Unlike data at a path that the SDK chose, it can be overwritten."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import itertools
import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from wingbeat.storage import FolderStorage, Storage, layout

RANDOM_NAME = re.compile(r"[0-9a-f]{32}")
DATED_FILES = 1000
"""How many entries of a folder outside the storage have their times compared. It may be a dataset of millions."""


def is_fixed(storage: Storage, uri: str) -> bool:
    """False outside the storage."""
    parts = (storage.relative(uri) or "").split("/")
    return parts[0] not in ("", *layout.UPLOADED) and not any(map(RANDOM_NAME.fullmatch, parts))


async def rewritten(storage: Storage, uris: Iterable[str], since: dt.datetime) -> str:
    """Data at one of `uris` that has been written after `since`, or empty. Raises StorageUnavailable."""
    ordered = sorted(set(uris))
    for uri in ordered:
        if is_fixed(storage, uri) and (file := await storage.written_after(uri, since)):
            return file
    # Only these tasks see the server's files. A sandboxed one must not learn about them.
    if isinstance(storage, FolderStorage) and not storage.isolated_domains:
        paths = [uri.removeprefix("file://") for uri in ordered if storage.relative(uri) is None]
        if local := [path for path in paths if path.startswith("/")]:
            return await asyncio.to_thread(lambda: next((path for path in local if _is_newer(path, since)), ""))
    return ""


def _is_newer(path: str, since: dt.datetime) -> bool:
    """A folder's own time shows added and removed files."""
    for each in itertools.islice(_tree(path), 1 + DATED_FILES):
        with contextlib.suppress(OSError, ValueError):
            if each.stat().st_mtime > since.timestamp():
                return True
    return False


def _tree(path: str) -> Iterator[Path]:
    yield Path(path)
    with contextlib.suppress(ValueError):
        for folder, folders, files in os.walk(path):
            yield from (Path(folder, name) for name in (*files, *folders))
