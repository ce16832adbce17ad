import datetime as dt

import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from wingbeat.control.rpc.wire import timestamp


@pytest.mark.parametrize("day", ["0001-01-02", "1969-12-31", "2026-12-25", "9999-12-30"])
@pytest.mark.parametrize("time", ["00:00:00Z", "23:59:59.999999", "01:02:03.000004+05:30", "22:00:00.5-08:00"])
def test_a_timestamp_is_the_one_that_protobuf_makes(day, time):
    at, expected = dt.datetime.fromisoformat(f"{day}T{time}"), Timestamp()
    expected.FromDatetime(at)
    assert timestamp(at) == expected
