"""Marks a container's log whose start is missing. A kubelet serves only its newest file, and does not say so."""

from __future__ import annotations

import datetime as dt

from wingbeat.logs.archive import format_line, parse_line
from wingbeat.logs.base import LogLine

SDK_START, SDK_END = b"Flyte runtime started for action", b"Flyte runtime completed for action"
"""The SDK logs both at the same level, around every task."""
LATE = dt.timedelta(seconds=30)
ROTATED = "[the start of this log is missing: the kubelet has rotated it]"
PROBABLY_ROTATED = "[the container started well before the next line: the kubelet may have rotated earlier lines]"
GAP = "[lines may be missing here: the kubelet rotated the log while the server could not read it]"


def with_rotation_note(data: bytes, started: dt.datetime | None) -> bytes:
    """`data` is the log of a container that began at `started`, with the kubelet's timestamps."""
    if not data or started is None or SDK_START in data:
        return data
    if SDK_END in data:
        note = ROTATED
    elif parse_line(data[: data.find(b"\n")]).timestamp - started > LATE:
        note = PROBABLY_ROTATED  # Or it was silent for that long.
    else:
        return data
    return format_line(LogLine(started, "system", note)) + b"\n" + data
