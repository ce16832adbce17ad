"""Finds the earlier action that a new one repeats: a call of the same task, with equal inputs, by the same parent.

The SDK derives an action's name from all of those, so the namesake is usually the one. But the name also changes with
the text of the task's function, with the parent's name, and with the URI of a file that the parent has stored again.
And it ignores the nesting of lists.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict, deque
from collections.abc import Collection
from functools import partial
from typing import Any

import msgspec
from cachetools import LRUCache

from wingbeat.catalog.operations import Operations
from wingbeat.control.recovery.earlier_calls import EarlierCall, EarlierCalls
from wingbeat.control.recovery.input_digests import InputDigests, exact, has_pickle
from wingbeat.database import Records
from wingbeat.resources import ActionId, ActionRecord, ActionType
from wingbeat.storage import Storage

_REMEMBERED_PARENTS = 64
_READS_AT_ONCE = 32


class Match(msgspec.Struct, frozen=True):
    earlier: ActionRecord | None = None
    pickled: bool = False
    """Whether an input is a pickle."""
    was_called: bool = True
    """Whether the earlier parent called this task at all."""
    report_uri: str = ""


class _Calls(msgspec.Struct):
    """One earlier parent's calls of one task, oldest first. Each is offered to one new action."""

    by_shape: dict[bytes, list[ActionRecord]]
    by_exact: dict[bytes, deque[ActionRecord]]
    by_content: dict[bytes, dict[bytes, deque[ActionRecord]]] = {}
    offered: dict[str, ActionRecord] = {}
    """By the name of the new action, whose request may be repeated."""
    used: set[str] = set()


class Counterparts:
    """What it remembers only saves work: the database refuses a second use of one result in a run."""

    def __init__(self, records: Records, storage: Storage) -> None:
        self._records = records
        self._earlier = EarlierCalls(records)
        self._digests = InputDigests(storage)
        self._calls: LRUCache[str, _Calls] = LRUCache(_REMEMBERED_PARENTS)
        self._indexing: Operations[_Calls] = Operations()
        self._hashing: Operations[None] = Operations()
        self._slots = asyncio.Semaphore(_READS_AT_ONCE)

    async def find(self, record: ActionRecord, below: ActionId, asker: str, claimed: Collection[str]) -> Match:
        """Among the children of `below`. `asker` identifies the new parent, and `claimed` are results, as `RUN/ACTION`,
        that other actions have."""
        inputs = await self._inputs(record)
        pickled = inputs is not None and has_pickle(inputs)
        if (namesake := await self._namesake(record, below, asker)) and result_of(namesake.record) not in claimed:
            theirs = None if inputs is None else await self._inputs(namesake.record)
            if record.action_type == ActionType.CONDITION or (theirs is not None and exact(theirs) == exact(inputs)):
                return Match(namesake.record, pickled, report_uri=namesake.report_uri)
        calls = await self._calls_like(record, below, key := f"{asker} {below} {_kind(record)}")
        earlier = calls.offered.get(record.id.action)
        if earlier is None or result_of(earlier) in claimed:
            earlier = await self._next(calls, key, record, inputs, claimed)
        if earlier is None:
            return Match(was_called=bool(calls.by_exact))
        calls.offered[record.id.action] = earlier
        stored = await self._earlier.get(asker, below, earlier.id.action)
        return Match(earlier, pickled, report_uri=stored.report_uri if stored else "")

    async def has_pickle(self, call: ActionRecord) -> bool:
        inputs = await self._inputs(call)
        return inputs is not None and has_pickle(inputs)

    async def _namesake(self, record: ActionRecord, below: ActionId, asker: str) -> EarlierCall | None:
        found = await self._earlier.get(asker, below, record.id.action)
        return found if found and found.record.action_type == record.action_type else None

    async def _inputs(self, record: ActionRecord) -> Any | None:
        return await self._digests.read(record.input_uri) if record.action_type != ActionType.CONDITION else None

    async def _next(
        self, calls: _Calls, key: str, record: ActionRecord, inputs: Any | None, claimed: Collection[str]
    ) -> ActionRecord | None:
        if record.action_type == ActionType.CONDITION:
            return _first_unused(calls, calls.by_exact.get(b""), claimed)
        if inputs is None:
            return None
        if found := _first_unused(calls, calls.by_exact.get(exact(inputs)), claimed):
            return found
        if (shape := await self._digests.shape(inputs, record.id.project)) not in calls.by_shape:
            return None
        if shape not in calls.by_content:
            await self._hashing.run(f"{key} {shape.hex()}", partial(self._hash, calls, shape))
        content = await self._digests.content(inputs, record.id.project)
        return _first_unused(calls, calls.by_content[shape].get(content), claimed)

    async def _hash(self, calls: _Calls, shape: bytes) -> None:
        by_content: dict[bytes, deque[ActionRecord]] = {}
        for each in calls.by_shape[shape]:
            if (inputs := await self._inputs(each)) is not None:
                by_content.setdefault(await self._digests.content(inputs, each.id.project), deque()).append(each)
        calls.by_content[shape] = by_content

    async def _calls_like(self, record: ActionRecord, below: ActionId, key: str) -> _Calls:
        if (calls := self._calls.get(key)) is None:
            calls = self._calls.setdefault(key, await self._indexing.run(key, partial(self._index, record, below)))
        return calls

    async def _index(self, record: ActionRecord, below: ActionId) -> _Calls:
        async def digests(each: ActionRecord) -> tuple[bytes, bytes]:
            async with self._slots:
                if (inputs := await self._inputs(each)) is None:
                    return b"", b""
                return exact(inputs), await self._digests.shape(inputs, each.id.project)

        same = [each for each in await self._records.children(below) if _kind(each) == _kind(record)]
        calls = _Calls(defaultdict(list), defaultdict(deque))
        for each, (digest, shape) in zip(same, await asyncio.gather(*map(digests, same)), strict=True):
            calls.by_exact[digest].append(each)
            if shape != digest:
                calls.by_shape[shape].append(each)
        return calls


def result_of(record: ActionRecord) -> str:
    """The action that made its outputs, as `RUN/ACTION`."""
    return record.recovered_from or f"{record.id.run}/{record.id.action}"


def _kind(record: ActionRecord) -> tuple[int, str]:
    return int(record.action_type), record.task.name if record.task else record.name


def _first_unused(calls: _Calls, queue: deque[ActionRecord] | None, claimed: Collection[str]) -> ActionRecord | None:
    while queue:
        if (each := queue.popleft()).id.action not in calls.used and result_of(each) not in claimed:
            calls.used.add(each.id.action)
            return each
    return None
