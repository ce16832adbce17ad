"""References that a task's inputs or outputs hold only inside a stored pickle or an offloaded literal."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator

from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.task.common_pb2 import Outputs
from google.protobuf.message import DecodeError

from wingbeat.catalog.locations import Location, in_literals
from wingbeat.control.pruning.references import uri_pattern
from wingbeat.sdk.filesystem.walker import printable
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage
from wingbeat.storage.protocol import MAX_READ_BYTES, StorageRefusal
from wingbeat.storage.transfer import reading

READS_AT_ONCE = 4
OVERLAP_BYTES = 4096
"""The longest URI that is found whole across the boundary of two chunks."""


class Pickles:
    """Finds the URIs in such objects. They never change, so each is read once while every sweep still meets it."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._uri = uri_pattern(storage.base_uri)
        self._slots = asyncio.Semaphore(READS_AT_ONCE)
        self._known: dict[str, bytes] = {}
        self._earlier: dict[str, bytes] = {}

    def begin_sweep(self) -> None:
        self._known, self._earlier = {}, self._known

    async def uris(self, message: bytes) -> bytes:
        """One on each line. `message` is an `inputs.pb` or `outputs.pb`. Raises StorageUnavailable."""
        if not self._uri.search(message):
            return b""
        # Both messages have their literals in the same field.
        with contextlib.suppress(DecodeError):
            named = await asyncio.to_thread(lambda: _holders([x.value for x in Outputs.FromString(message).literals]))
            return b"\n".join([await self._in(each) for each in named])
        return b""

    async def _in(self, holder: Location) -> bytes:
        if (found := self._known.get(holder.uri, self._earlier.get(holder.uri))) is None:
            try:
                async with self._slots:
                    lines = await asyncio.to_thread(lambda: set(self._search(holder.uri)))
                    nested = await self._pickles_in(holder.uri) if holder.offloaded and lines else []
            except (ObjectMissing, OutsideStorage):
                return b""
            except OSError as error:
                raise StorageRefusal(f"{printable(holder.uri)} cannot be read: {error.strerror}") from error
            found = b"\n".join(lines | {await self._in(each) for each in nested})
        self._known[holder.uri] = found
        return found

    def _search(self, uri: str) -> Iterator[bytes]:
        with reading(self._storage, uri) as (size, chunks):
            overlap = b""
            for chunk in chunks(0, -1) if size else ():
                window = overlap + chunk
                yield from (each[0] for each in self._uri.finditer(window))
                overlap = window[-OVERLAP_BYTES:]

    async def _pickles_in(self, offloaded: str) -> list[Location]:
        with contextlib.suppress(DecodeError, ValueError):
            data = await self._storage.get(offloaded, limit=MAX_READ_BYTES)
            return [x for x in await asyncio.to_thread(lambda: _holders([Literal.FromString(data)])) if x.pickled]
        return []


def _holders(literals: list[Literal]) -> set[Location]:
    return {each for each in in_literals(literals) if each.pickled or each.offloaded}
