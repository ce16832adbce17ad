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
PROCESSES = {
    **dict.fromkeys(("closed pool", "closed forkserver pool", "closed spawn pool"), ""),
    **dict.fromkeys(("forkserver process", "spawn process"), "it has a subprocess"),
}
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


def found(python, expected, *options):
    """As much of each answer as is expected."""
    command = (python, "-IS", PROGRAM, idleness.__file__)
    return {
        name: json.loads(subprocess.check_output([*command, name, *options], timeout=60))[: len(start) or None]
        for name, start in expected.items()
    }


@pytest.mark.parametrize("python", INSTALLED.values(), ids=INSTALLED)
@pytest.mark.usefixtures("starts_processes")
def test_only_known_waits_count_as_idle(python):
    assert found(python, EXPECTED | PROCESSES) == EXPECTED | PROCESSES


@pytest.mark.usefixtures("starts_processes")
def test_subprocesses_are_found_without_proc_and_waitid():
    assert found(sys.executable, {"event": ""} | PROCESSES, "macos") == {"event": ""} | PROCESSES
