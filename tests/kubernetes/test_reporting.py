"""Events for a control plane elsewhere, over a real connection."""

from __future__ import annotations

import asyncio
import datetime as dt
from collections.abc import AsyncIterator

import pytest
from connectrpc.code import Code
from connectrpc.errors import ConnectError

from wingbeat.control.upstream.reporting import EventsReceiver
from wingbeat.resources import ActionEvent, ActionId, ActionPhase, ErrorInfo, Reason
from wingbeat.stores import Unavailable
from wingbeat.stores.kubernetes.outbox import Outbox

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


def life_of(name):
    phases = (ActionPhase.RUNNING, ActionPhase.SUCCEEDED)
    return [ActionEvent(id=ID.run_id.action(name), attempt=1, phase=phase, occurred_at=NOW) for phase in phases]


async def test_concurrent_actions_share_calls_and_keep_their_order(receiver, flyte):
    await asyncio.gather(*(receiver.take(life_of(f"c{n}"), None) for n in range(100)))
    assert flyte.calls == 2
    assert all(flyte.phases(f"c{n}") == [ActionPhase.RUNNING, ActionPhase.SUCCEEDED] for n in range(100))


@pytest.mark.parametrize(("code", "answer"), [(Code.INVALID_ARGUMENT, bool), (Code.INTERNAL, Unavailable)])
async def test_one_refused_action_does_not_cost_the_others_of_its_batch_their_events(receiver, flyte, code, answer):
    flyte.refused["bad"] = ConnectError(code, "no")
    sends = (receiver.take(life_of(name), None) for name in ("a", "bad", "b"))
    assert list(map(type, await asyncio.gather(*sends, return_exceptions=True))) == [bool, answer, bool]
    assert sorted(event.id.name for event in flyte.events) == ["a", "a", "b", "b"]


async def test_a_backlog_is_resent_in_batches(receiver, flyte):
    outbox = Outbox(receiver)
    flyte.refusal = ConnectError(Code.UNAVAILABLE, "restarting")
    await asyncio.gather(*(outbox.send(ID.run_id.action(f"c{n}"), life_of(f"c{n}")) for n in range(300)))
    flyte.refusal, flyte.calls = None, 0
    while outbox:
        await asyncio.sleep(0.01)
    await outbox.close()
    assert len(flyte.events) == 600
    assert flyte.calls < 15
