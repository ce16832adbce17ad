"""Telling from a container's log that the kubelet has rotated its start away."""

import datetime as dt
from importlib.resources import files

import pytest

from wingbeat.logs import rotation
from wingbeat.logs.archive import parse_line
from wingbeat.logs.rotation import PROBABLY_ROTATED, ROTATED, with_rotation_note

STARTED = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
START, END = "[flyte] Flyte runtime started for action a0", "[flyte] Flyte runtime completed for action a0"


@pytest.mark.parametrize(
    ("delay", "lines", "note"),
    [
        pytest.param(2, [START, "a", END], "", id="whole"),
        pytest.param(300, ["a warning", START, "a"], "", id="slow start"),
        pytest.param(2, ["ModuleNotFoundError"], "", id="no runtime"),
        pytest.param(300, [], "", id="silent"),
        pytest.param(2, ["line 22801", END], ROTATED, id="finished"),
        pytest.param(300, ["line 22801"], PROBABLY_ROTATED, id="killed"),
    ],
)
def test_a_missing_start_is_noted_in_the_first_line(delay, lines, note):
    at = STARTED + dt.timedelta(seconds=delay)
    data = "".join(f"{at:%Y-%m-%dT%H:%M:%S}.000000000Z {line}\n" for line in lines).encode()
    noted = with_rotation_note(data, STARTED)
    if note:
        first, _, noted = noted.partition(b"\n")
        assert first.decode().endswith(note)
    assert noted == data


def test_the_sdk_prints_both_lines_at_its_default_level():
    source = (files("flyte") / "_bin" / "runtime.py").read_bytes()
    for line in (rotation.SDK_START, rotation.SDK_END):
        assert b'logger.warning(f"' + line in source


def test_a_time_with_the_nodes_offset_is_read_as_that_instant():
    assert parse_line(b"2026-01-01T08:00:00.000001999+08:00 text") == parse_line(b"2026-01-01T00:00:00.000001000Z text")
