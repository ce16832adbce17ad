"""What following a large run in the terminal costs it.

The recorded duration of a followed run of 10,000 reusable actions is compared with that of the same run whose phase is
polled once a second.
"""

from __future__ import annotations

import json
import time

from benchmarks.serving import PROGRAMS, Server, folder
from benchmarks.table import Row
from benchmarks.terminal import alternating, timed


def large_run(width: int, size: int, *, followed: bool) -> float:
    """Seconds that the run took by its own record, on a new server."""
    with folder() as home, Server(home) as server:
        for name, shape in (("warm", (2, 10)), ("large", (width, size))):
            inputs = ("--width", str(shape[0]), "--size", str(shape[1]), "--at_once", "10")
            if followed:
                timed(server, PROGRAMS, "wingbeat", "run", "--name", name, "nested.py", "root", *inputs)
            else:
                server.flyte_run(name, "nested", "root", *inputs)
                while server.phase(name) in ("QUEUED", "WAITING_FOR_RESOURCES", "INITIALIZING", "RUNNING"):
                    time.sleep(1)
        status = server.root_action("large")["status"]
        if server.phase("large") != "SUCCEEDED":
            raise RuntimeError(f"the large run did not succeed: {json.dumps(status)}")
        return int(status["durationMs"]) / 1000


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    rounds, width, size = (1, 2, 50) if quick else (5, 20, 500)
    large = alternating(
        rounds, lambda: large_run(width, size, followed=True), lambda: large_run(width, size, followed=False)
    )
    what = f"a followed run of {width * size:,} actions"
    return [Row(what, "s", *large, "the same run, not followed", "ratio <= 1.1")], []
