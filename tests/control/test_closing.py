"""The control plane stops whatever happens in that moment."""

import asyncio

import pytest

from wingbeat.database import RecordChange


@pytest.mark.parametrize("steps", range(4))
async def test_what_goes_on_by_itself_stops_while_it_is_woken(plane, steps):
    control = plane.control
    for _ in range(20):
        await plane.db.read(lambda c: None)  # until all have looked, and wait
    await control.scheduler.changed()
    control.notifier._changed(RecordChange(plane.id("r1")))
    control.publisher._periodic.wake()
    for _ in range(steps):
        await asyncio.sleep(0)
    async with asyncio.timeout(5):
        await asyncio.gather(control.scheduler.close(), control.notifier.close(), control.publisher.close())


@pytest.mark.parametrize("steps", range(4))
async def test_a_watch_ends_when_its_client_hangs_up_while_something_changes(plane, steps):
    await plane.create("r1")
    run = await plane.control.records.get(plane.id("r1"))
    with plane.control.feed.everywhere(lambda record: False) as changes:
        watching = asyncio.create_task(changes.take(30))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        changes.offer(run)
        for _ in range(steps):
            await asyncio.sleep(0)
        if not watching.done():
            watching.cancel()
            with pytest.raises(asyncio.CancelledError):
                await watching
