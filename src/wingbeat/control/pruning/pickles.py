"""References that a task's inputs or outputs hold only inside a stored pickle or an offloaded literal."""

from __future__ import annotations

import asyncio
import contextlib

from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.task.common_pb2 import Outputs
from google.protobuf.message import DecodeError

from wingbeat.catalog.inventory import MAX_NESTED_BYTES
from wingbeat.catalog.locations import Location, in_literals
from wingbeat.control.pruning.references import uri_pattern
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage
from wingbeat.storage.protocol import EntryUnusable

READS_AT_ONCE = 4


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
                    data = await self._storage.get(holder.uri, limit=MAX_NESTED_BYTES)
            except (ObjectMissing, OutsideStorage, EntryUnusable, ValueError):
                return b""
            lines = {each[0] for each in self._uri.finditer(data)}
            if holder.offloaded:
                with contextlib.suppress(DecodeError):
                    nested = await asyncio.to_thread(lambda: _holders([Literal.FromString(data)]))
                    lines.update([await self._in(each) for each in nested if each.pickled])
            found = b"\n".join(lines)
        self._known[holder.uri] = found
        return found


def _holders(literals: list[Literal]) -> set[Location]:
    return {each for each in in_literals(literals) if each.pickled or each.offloaded}
