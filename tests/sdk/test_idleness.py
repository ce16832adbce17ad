"""`idleness.py` reads private attributes of asyncio, so it is checked on every Python that is installed."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from wingbeat.images import pythons
from wingbeat.sdk.replay import idleness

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
INSTALLED = {f"3.{minor}": found.path for minor in range(10, 15) if (found := pythons.find(f"3.{minor}"))}
INSTALLED[f"3.{sys.version_info.minor}"] = sys.executable


@pytest.mark.parametrize("python", INSTALLED.values(), ids=INSTALLED)
@pytest.mark.usefixtures("starts_processes")
def test_only_known_waits_count_as_idle(python):
    found = {}
    for name, expected in EXPECTED.items():
        work = json.loads(subprocess.check_output([python, "-IS", PROGRAM, idleness.__file__, name], timeout=60))
        found[name] = work[: len(expected) or None]
    assert found == EXPECTED
