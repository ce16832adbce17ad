"""Whether files that a bucket lists can also be read.

An archived object keeps its size in a listing and in `HEAD`, and obstore does not show its storage class. Only a read
is refused. Lifecycle rules choose by age and size, and a folder's files are of one age, so its largest stand for it.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Mapping

from wingbeat.storage import FolderStorage, Storage

FILES_PER_FOLDER = 8
PARALLEL_READS = 32


async def require_readable(storage: Storage, inventory: Mapping[str, Mapping[str, int]]) -> None:
    """Read one byte of each single file, and of the largest files of each folder. Raises ObjectMissing and
    StorageUnavailable."""
    if isinstance(storage, FolderStorage):
        return
    uris = await asyncio.to_thread(_samples, storage.base_uri, inventory)
    pending = iter(uris)

    async def read() -> None:
        for uri in pending:
            await storage.get_range(uri, 0, 1)

    readers = [read() for _ in uris[:PARALLEL_READS]]
    for error in filter(None, await asyncio.gather(*readers, return_exceptions=True)):
        raise error


def _samples(base_uri: str, inventory: Mapping[str, Mapping[str, int]]) -> list[str]:
    return [
        f"{base_uri}/{path}/{name}".rstrip("/")
        for path, files in inventory.items()
        for name in heapq.nlargest(FILES_PER_FOLDER, files, key=files.__getitem__)
        if files[name]
    ]
