"""Events for a control plane elsewhere, over a real connection."""

from __future__ import annotations

import datetime as dt
from collections.abc import AsyncIterator

import pytest
from connectrpc.code import Code
from connectrpc.errors import ConnectError

from wingbeat.control.upstream.reporting import EventsReceiver
from wingbeat.resources import ActionEvent, ActionId, ActionPhase, ErrorInfo, Reason
from wingbeat.stores import Unavailable

from .flyte import Flyte

NOW = dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC)
ID = ActionId("local", "p", "d", "r1", "a0")


@pytest.fixture
async def receiver(flyte: Flyte) -> AsyncIterator[EventsReceiver]:
    receiver = EventsReceiver(flyte.address, cluster="one")
    yield receiver
    await receiver.close()


async def test_an_event_tells_all_that_flytes_executor_would(receiver: EventsReceiver, flyte: Flyte) -> None:
    event = ActionEvent(
        id=ID,
        attempt=2,
        phase=ActionPhase.FAILED,
        version=3,
        occurred_at=NOW,
        error=ErrorInfo("boom", code="ValueError", kind="USER"),
        reasons=(Reason("pulled", NOW),),
    )
    assert await receiver.take([event], None)
    (told,) = flyte.events
    assert (told.id.run.project, told.id.run.domain, told.id.run.name, told.id.name) == ("p", "d", "r1", "a0")
    assert (told.attempt, told.phase, told.version, told.cluster) == (2, ActionPhase.FAILED, 3, "one")
    assert (told.error_info.message, told.error_info.code, told.error_info.kind) == ("boom", "ValueError", 1)
    assert told.end_time.ToDatetime(dt.UTC) == told.updated_time.ToDatetime(dt.UTC) == NOW
    assert told.cluster_events[0].message == "pulled"


async def test_outputs_are_named_as_files(receiver: EventsReceiver, flyte: Flyte) -> None:
    event = ActionEvent(id=ID, attempt=1, phase=ActionPhase.SUCCEEDED, occurred_at=NOW, output_uri="s3://b/x")
    await receiver.take([event], None)
    assert flyte.events[0].outputs.output_uri == "s3://b/x/outputs.pb"


async def test_an_event_that_is_refused_for_good_holds_up_nothing_and_an_absent_receiver_gets_it_later(
    receiver: EventsReceiver, flyte: Flyte
) -> None:
    event = ActionEvent(id=ID, attempt=1, phase=ActionPhase.RUNNING, occurred_at=NOW)
    flyte.refusal = ConnectError(Code.INVALID_ARGUMENT, "no")
    assert await receiver.take([event], None)
    flyte.refusal = ConnectError(Code.UNAVAILABLE, "not now")
    with pytest.raises(Unavailable, match="not now"):
        await receiver.take([event], None)
