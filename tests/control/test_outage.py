"""What clients see while PostgreSQL is down."""

from __future__ import annotations

import asyncio

import pytest
from connectrpc.code import Code
from connectrpc.errors import ConnectError
from flyteidl2.workflow.run_service_pb2 import (
    GetRunDetailsRequest,
    WatchActionDetailsRequest,
    WatchClusterEventsRequest,
    WatchRunDetailsRequest,
)
from tests.postgresql import Postgresql

from wingbeat.database import DatabaseUnavailable, group

pytestmark = pytest.mark.postgresql


@pytest.fixture(scope="module")
def server():
    with Postgresql() as server:
        yield server


@pytest.fixture
def database_at(server):
    return server.url()


async def last_of(stream):
    return [message async for message in stream][-1]


async def test_watches_outlast_an_outage(plane, server, monkeypatch):
    await plane.create("run")
    action, run = plane.action_id("run"), plane.run_id("run")
    streams = [
        plane.runs.watch_action_details(WatchActionDetailsRequest(action_id=action)),
        plane.runs.watch_run_details(WatchRunDetailsRequest(run_id=run)),
        plane.runs.watch_cluster_events(WatchClusterEventsRequest(id=action, attempt=1)),
    ]
    for stream in streams:
        await anext(stream)
    reads = []
    read = plane.db._read
    monkeypatch.setattr(plane.db, "_read", lambda job: (reads.append(job), read(job))[1])

    await asyncio.to_thread(server.stop)
    try:
        reads.clear()
        streams.append(plane.runs.watch_action_details(WatchActionDetailsRequest(action_id=action)))
        watches = [asyncio.create_task(last_of(stream)) for stream in streams]
        while len(reads) < 3 * len(streams) and not any(watch.done() for watch in watches):
            await asyncio.sleep(0.05)
    finally:
        await asyncio.to_thread(server.start)
    await plane.succeeds("run")
    opened_before, of_run, _, opened_meanwhile = await asyncio.gather(*watches)
    assert opened_before.details.status.phase == of_run.details.action.status.phase == 5
    assert opened_meanwhile.details.status.phase == 5


async def test_the_address_of_the_database_is_logged_and_not_sent(plane, server, caplog, monkeypatch):
    monkeypatch.setattr(group, "OUTAGE_SECONDS", 0.0)
    await asyncio.to_thread(server.stop)
    try:
        calls = (
            plane.create("other"),
            plane.runs.get_run_details(GetRunDetailsRequest(run_id=plane.run_id("run"))),
            last_of(plane.runs.watch_run_details(WatchRunDetailsRequest(run_id=plane.run_id("run")))),
            plane.db.write(lambda c: None),
        )
        *errors, internal = await asyncio.gather(*calls, return_exceptions=True)
    finally:
        await asyncio.to_thread(server.start)
    assert [isinstance(error, ConnectError) and error.code for error in errors] == [Code.UNAVAILABLE] * 3
    assert isinstance(internal, DatabaseUnavailable)
    for error in (*errors, internal):
        assert "PostgreSQL cannot be reached" in str(error)
        assert str(server.folder) not in str(error)
    assert str(server.folder) in caplog.text
