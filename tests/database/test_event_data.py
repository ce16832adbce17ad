"""The kind and fields of an event are stored with it, and decoded from the message only in rows of earlier releases."""

import datetime as dt

import msgspec
import pytest

from wingbeat.database.projection import AttemptState, apply_to_attempt, decode_attempt, encode_attempt, to_record
from wingbeat.resources import ActionEvent, ActionId, ActionPhase, Reason
from wingbeat.resources.event_data import CacheHit, Retry, SystemFailure, Usage
from wingbeat.stores.kubernetes.warnings import warning

NOW = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
RELEASED = [
    ("attempt 2 of 3 queued", Retry(2, 3)),
    ("attempt 2 of 3 queued, starting in 1.57 s", Retry(2, 3, 1.57)),
    ("system failure 2: [Lost] it [went] away\nmore", SystemFailure("Lost", "it [went] away")),
    ("interrupted: [Preempted] by the node", SystemFailure("Preempted", "by the node")),
    ("cache hit: reusing the outputs of shop/development/r1/a0", CacheHit("shop/development/r1/a0")),
    ("peak memory 70 MiB, CPU time 0.25 s", Usage(70 * 2**20, 0.25)),
    ("running again", None),
]


def event(*reasons):
    id = ActionId("local", "shop", "development", "run", "a0")
    return ActionEvent(id=id, attempt=1, phase=ActionPhase.QUEUED, occurred_at=NOW, reasons=reasons)


def stored(*reasons, row=None):
    state = decode_attempt(row) if row else AttemptState()
    apply_to_attempt(state, event(*reasons))
    return encode_attempt(state)


def released_row(message):
    """As 0.1.0.post1 encodes an attempt."""
    return msgspec.msgpack.encode(
        [1, False, [1, 0], {1: 0}, None, None, None, None, [[0, message, False]], False, None]
    )


def data_of(row):
    return [reason.data for reason in to_record(1, decode_attempt(row)).reasons]


@pytest.mark.parametrize(("message", "data"), RELEASED)
def test_rows_of_earlier_releases_are_decoded_and_stay_so_when_they_grow(message, data):
    assert data_of(released_row(message)) == [data]
    assert data_of(stored(Reason("later", NOW, data=Usage(1, 2.0)), row=released_row(message))) == [data, Usage(1, 2.0)]


@pytest.mark.parametrize(("message", "data"), RELEASED)
def test_the_wording_of_a_new_event_does_not_matter(message, data):
    assert data_of(stored(Reason("other words", NOW, data=data))) == [data]
    assert data_of(stored(Reason(message, NOW))) == [None]


def test_a_kind_of_a_later_release_is_ignored_and_kept():
    row = encode_attempt(AttemptState(reasons=[(0, "new", False)], event_data=[{"kind": "future"}]))
    grown = stored(Reason("later", NOW), row=row)
    assert data_of(grown) == [None, None]
    assert decode_attempt(grown).event_data[0] == {"kind": "future"}


def test_only_a_system_failure_becomes_a_kubernetes_event_of_that_reason():
    failure = Reason("other words", NOW, warning=True, data=SystemFailure("Lost", "gone", 0.5))
    assert warning(event(failure)) == ("SystemFailure", "Lost", "gone")
    assert warning(event(Reason("the field [x] is ignored", NOW, warning=True))) is None
