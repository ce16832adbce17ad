"""`idleness.py` reads private attributes of asyncio, so it is checked on every Python that a task can have."""

import json
import subprocess
from pathlib import Path

import pytest

from wingbeat.images import pythons
from wingbeat.sdk.suspension import idleness

PROGRAM = Path(__file__).with_name("idle_program.py")
IDLE = ("event", "gather", "wait", "as_completed", "shield", "group", "another loop", "blocking call")
EXPECTED = {
    **dict.fromkeys(IDLE, ""),
    "sleep": "it has a timer (asyncio.sleep",
    "wait_for": "it has a timer, such as",
    "socket": "it is listening on a socket",
    **dict.fromkeys(("future", "gathered future", "thread's future"), "it awaits something other than"),
    # The loop lacks this attribute.
    **dict.fromkeys(("_ready", "_scheduled", "_selector"), "its state cannot be inspected (AttributeError"),
}


@pytest.mark.parametrize("minor", ["3.10", "3.11", "3.12", "3.13", "3.14"])
def test_only_known_waits_count_as_idle(minor):
    if (python := pythons.find(minor)) is None:
        pytest.skip(f"Python {minor} is not installed")
    found = {}
    for name, expected in EXPECTED.items():
        work = json.loads(subprocess.check_output([python.path, "-IS", PROGRAM, idleness.__file__, name], timeout=60))
        found[name] = work[: len(expected) or None]
    assert found == EXPECTED
