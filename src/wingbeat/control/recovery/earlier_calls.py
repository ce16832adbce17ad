"""The successful calls of an earlier parent, read at once for a recovery that repeats them."""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

from cachetools import LRUCache

from wingbeat.catalog.operations import Operations
from wingbeat.control.rpc import wire
from wingbeat.database import Connection, Records, get_record, list_attempts
from wingbeat.resources import ActionId, ActionRecord

_REMEMBERED_CALLS = 100_000


class EarlierCall(NamedTuple):
    """A call with the report of its last attempt that had one."""

    record: ActionRecord
    report_uri: str


class EarlierCalls:
    """Only successes are remembered, because they do not change. Any other call is read when it is asked for."""

    def __init__(self, records: Records) -> None:
        self._records = records
        self._successes: LRUCache[str, dict[str, EarlierCall]] = LRUCache(
            _REMEMBERED_CALLS, getsizeof=lambda calls: min(1 + len(calls), _REMEMBERED_CALLS)
        )
        self._reading: Operations[dict[str, EarlierCall]] = Operations()

    async def get(self, asker: str, below: ActionId, name: str) -> EarlierCall | None:
        """The action of this name in the run of `below`, which is its likely parent.

        `asker` identifies the new parent, because the name of a pruned run can be used again."""
        key = f"{asker} {below}"
        if (successes := self._successes.get(key)) is None:
            successes = self._successes[key] = await self._reading.run(key, partial(self._read, below))
        return successes.get(name) or await self._records.database.read(partial(_named, id=below.run_id.action(name)))

    async def _read(self, parent: ActionId) -> dict[str, EarlierCall]:
        calls = [each for each in await self._records.children(parent) if each.phase in wire.SUCCESS_PHASES]
        return await self._records.database.read(lambda c: {each.id.action: _with_report(c, each) for each in calls})


def _named(c: Connection, id: ActionId) -> EarlierCall | None:
    record = get_record(c, id)
    return None if record is None else _with_report(c, record)


def _with_report(c: Connection, record: ActionRecord) -> EarlierCall:
    reports = (each.report_uri for each in reversed(list_attempts(c, record.id)))
    return EarlierCall(record, next(filter(None, reports), ""))
