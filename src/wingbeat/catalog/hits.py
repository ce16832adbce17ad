"""Turns a cache entry into the outputs of an attempt, for the catalog in the database and for Flyte's."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple

from wingbeat.catalog.inventory import Checked, DataLost, Expected, Inventories, inventory_uri, version_uri
from wingbeat.catalog.operations import Operations
from wingbeat.engine import CatalogAnswer, parse_template
from wingbeat.resources import CacheStatus, TaskAction
from wingbeat.storage import FolderStorage, ObjectMissing, Storage, StorageUnavailable
from wingbeat.storage.protocol import is_outage

WAIT_SECONDS = 5.0
"""For the storage, within the engine's timeout for a catalog. The operation then continues in the background."""


class Entry(NamedTuple):
    """What a catalog knows of cached outputs."""

    outputs_uri: str
    report_uri: str
    source: str
    has_inventory: Expected
    provenance: bytes | None = None
    """How the outputs were computed; see `Judge`."""
    key: str = ""


class Chosen(NamedTuple):
    """An entry that may be used. `checked` is None for outputs that are too large to read."""

    entry: Entry
    checked: Checked | None


Choose = Callable[[], Awaitable[Chosen | CatalogAnswer]]
"""Gives an entry, or the answer for a miss. Raises DataLost and StorageUnavailable."""


class Hits:
    """Copies an entry's outputs only if all of their data is there. An outage is neither a hit nor a miss."""

    def __init__(self, storage: Storage, inventories: Inventories | None = None) -> None:
        self._storage = storage
        self._inventories = inventories or Inventories(storage)
        self._copies: Operations[CatalogAnswer] = Operations()

    async def prepare(self, action: TaskAction, output_uri: str) -> None:
        """Record the inventory of a success that is about to be cached."""
        if parse_template(action.spec.task_template).interface.outputs.variables:
            await asyncio.wait([self._inventories.record(f"{output_uri}/outputs.pb")], timeout=WAIT_SECONDS)

    async def reuse(self, action: TaskAction, entry: Entry, prefix: str) -> CatalogAnswer:
        """Uses `entry` if its data is complete."""
        return await self.reuse_chosen(partial(self._if_complete, action, entry), prefix, entry.source)

    async def reuse_chosen(self, choose: Choose, prefix: str, source: str = "") -> CatalogAnswer:
        """`source` is that of the newest entry, if it is known."""
        try:
            async with asyncio.timeout(WAIT_SECONDS):
                return await self._copies.run(prefix, partial(self._copy, choose, prefix))
        except DataLost as lost:
            return CatalogAnswer(CacheStatus.EVICTED, source=source, problem=str(lost))
        except TimeoutError:
            return CatalogAnswer(CacheStatus.LOOKUP_FAILURE, source=source, pending=True)
        except StorageUnavailable as error:
            if not is_outage(error):
                raise
            return CatalogAnswer(
                CacheStatus.LOOKUP_FAILURE,
                source=source,
                problem=str(error),
                pending=True,
                storage_answer=error.answer,
            )

    async def _if_complete(self, action: TaskAction, entry: Entry) -> Chosen:
        interface = parse_template(action.spec.task_template).interface
        return Chosen(entry, await self._inventories.check(entry.outputs_uri, interface, entry.has_inventory))

    async def _copy(self, choose: Choose, prefix: str) -> CatalogAnswer:
        if isinstance(chosen := await choose(), CatalogAnswer):
            return chosen
        entry, checked = chosen
        storage, outputs, report = self._storage, f"{prefix}/outputs.pb", f"{prefix}/report.html"
        copy_report = partial(self._copy_report, entry.report_uri, report)
        writes = [
            partial(storage.put, outputs, checked.outputs)
            if checked
            else partial(storage.copy, entry.outputs_uri, outputs)
        ]
        if checked and checked.inventory:  # A recovery may reuse this copy.
            writes.append(partial(storage.put, inventory_uri(outputs), checked.inventory))
        if checked and checked.version:
            writes.append(partial(storage.put, version_uri(outputs), checked.version))
        if isinstance(storage, FolderStorage):  # Threads that write to one folder only delay each other.
            for write in writes:
                await write()
            # Most tasks have no report, its folder has just been read, and a stat costs less than a thread.
            has_report = os.access(entry.report_uri.rpartition("://")[2], os.F_OK) and await copy_report()
        else:
            has_report, _ = await asyncio.gather(copy_report(), asyncio.gather(*(write() for write in writes)))
        return CatalogAnswer(CacheStatus.HIT, prefix, report if has_report else "", entry.source, key=entry.key)

    async def _copy_report(self, source: str, target: str) -> bool:
        try:
            if source:
                await self._storage.copy(source, target)
        except ObjectMissing:
            return False
        return bool(source)
