"""Events of a cluster's actions reach the records at least once, in order, and hold up nobody."""

from __future__ import annotations

import asyncio
import datetime as dt
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

import msgspec
import pytest
from tests.support.databases import migrated

from wingbeat.database import Database, Records, open_database
from wingbeat.resources import ActionEvent, ActionId, ActionPhase, ActionRecord
from wingbeat.stores import Unavailable
from wingbeat.stores.kubernetes import RecordReceiver
from wingbeat.stores.kubernetes.outbox import LIMIT, Outbox

NOW = dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC)
ID = ActionId("local", "p", "d", "r1", "a0")


def event(phase: ActionPhase, version: int = 0) -> ActionEvent:
    return ActionEvent(id=ID, attempt=1, phase=phase, version=version, occurred_at=NOW)


class Breakable(RecordReceiver):
    away = False

    async def take(self, events: Sequence[ActionEvent], wait_reason: str | None) -> bool:
        if self.away:
            raise Unavailable("the database is away")
        return await super().take(events, wait_reason)


@pytest.fixture
async def db(tmp_path: Path) -> AsyncIterator[Database]:
    db = await open_database(migrated(tmp_path / "records.db"))
    yield db
    await db.close()


@pytest.fixture
def receiver(db: Database) -> Breakable:
    return Breakable(db)


@pytest.fixture
async def outbox(receiver: Breakable) -> AsyncIterator[Outbox]:
    outbox = Outbox(receiver)
    yield outbox
    await outbox.close()


async def delivered(outbox: Outbox) -> None:
    async with asyncio.timeout(20):
        while outbox.undelivered(ID):
            await asyncio.sleep(0.01)


async def test_an_event_that_is_faster_than_the_record_waits_for_it(db: Database, outbox: Outbox) -> None:
    await outbox.send(ID, [event(ActionPhase.RUNNING)])
    assert len(outbox.undelivered(ID)) == 1
    await Records(db).insert(ActionRecord(id=ID, created_at=NOW))
    await delivered(outbox)
    assert (await Records(db).get(ID)).phase is ActionPhase.RUNNING


async def test_a_receiver_that_is_away_delays_nobody_and_gets_all_of_it_in_order(
    db: Database, receiver: Breakable, outbox: Outbox
) -> None:
    await Records(db).insert(ActionRecord(id=ID, created_at=NOW))
    receiver.away = True
    for version, phase in enumerate((ActionPhase.RUNNING, ActionPhase.SUCCEEDED)):
        await outbox.send(ID, [event(phase, version)])
    assert [e.phase for e in outbox.undelivered(ID)] == [ActionPhase.RUNNING, ActionPhase.SUCCEEDED]
    receiver.away = False
    await delivered(outbox)
    (attempt,) = await Records(db).attempts(ID)
    assert [span.phase for span in attempt.transitions] == [ActionPhase.RUNNING, ActionPhase.SUCCEEDED]


async def test_what_waits_is_bounded_and_an_end_is_never_dropped(receiver: Breakable, outbox: Outbox) -> None:
    receiver.away = True
    await outbox.send(ID, [event(ActionPhase.FAILED)])
    for version in range(LIMIT + 10):
        await outbox.send(ID, [event(ActionPhase.RUNNING, version)])
    waiting = outbox.undelivered(ID)
    assert len(waiting) == LIMIT
    assert (waiting[0].phase, waiting[-1].version) == (ActionPhase.FAILED, LIMIT + 9)


async def test_events_that_the_receiver_cannot_take_hold_up_no_others(
    db: Database, receiver: Breakable, outbox: Outbox, monkeypatch: pytest.MonkeyPatch
) -> None:
    bad = msgspec.structs.replace(ID, action="bad")
    for id in (bad, ID):
        await Records(db).insert(ActionRecord(id=id, created_at=NOW))
    receiver.away = True
    for id in (bad, ID):
        await outbox.send(id, [msgspec.structs.replace(event(ActionPhase.SUCCEEDED), id=id)])
    take = receiver.take

    async def take_but_one(events: Sequence[ActionEvent], wait_reason: str | None) -> bool:
        if events[0].id == bad:
            raise Unavailable("an internal error")
        return await take(events, wait_reason)

    monkeypatch.setattr(receiver, "take", take_but_one)
    receiver.away = False
    await delivered(outbox)
    assert outbox.undelivered(bad)


@pytest.mark.parametrize("delayed_by", ["the record", "an outage"])
@pytest.mark.parametrize("later", [None, "waiting for a quota"])
async def test_delayed_events_keep_the_newest_wait_reason(db, receiver, outbox, delayed_by, later):
    record = ActionRecord(id=ID, created_at=NOW)
    if delayed_by == "an outage":
        await Records(db).insert(record)
        receiver.away = True
    await outbox.send(ID, [event(ActionPhase.WAITING_FOR_RESOURCES)], "waiting for a slot")
    await outbox.send(ID, [], later)
    if delayed_by == "the record":
        await Records(db).insert(record)
    receiver.away = False
    await delivered(outbox)
    assert (await Records(db).get(ID)).wait_reason == (later or "waiting for a slot")
    assert len(outbox) == 0
