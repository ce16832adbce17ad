"""CPU per empty isolated task, beside the released version and in bare forks.

A run of 200 on a new server, after 10 unmeasured tasks. All processes includes the parent task. In a bare fork, a
process that has imported `flyte` forks a child that copies one small file. The rate of a 64-core machine is an
estimate, which treats the server and one zygote as serial.
"""

from __future__ import annotations

import statistics
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from benchmarks.fanout import fan_out
from benchmarks.processes import cpu_seconds, tree_cpu_seconds
from benchmarks.released import RELEASED, installation, wheel_installation
from benchmarks.serving import BIN, PROGRAMS, Server, folder
from benchmarks.table import Row

WARM_UP = 10
LEANEST = "0.2.0"
"""The server's CPU for a task must not exceed that of this release."""
LARGE_MACHINE_CORES = 64


class Cost(NamedTuple):
    total: float
    server: float
    zygotes: float


def used(server: Server) -> Cost:
    """CPU seconds so far. No task may be running."""
    return Cost(tree_cpu_seconds(server.pid), cpu_seconds(server.pid), sum(map(cpu_seconds, server.zygotes())))


def per_task(programs: Path, count: int) -> Cost:
    """Milliseconds per child of one whole run, on a new server."""
    with folder() as home, Server(home, programs=programs) as server:
        fan_out(server, WARM_UP)
        before = used(server)
        fan_out(server, count)
        return Cost(*((end - start) / count * 1000 for start, end in zip(before, used(server), strict=True)))


def bare_fork(count: int) -> float:
    """Milliseconds of CPU."""
    with folder() as home:
        return 1000 * float(subprocess.check_output([sys.executable, PROGRAMS / "bare_fork.py", str(count)], cwd=home))


def estimate(name: str, costs: list[Cost]) -> str:
    median = Cost(*map(statistics.median, zip(*costs, strict=True)))
    serial = {
        "the server": median.server,
        "one zygote": median.zygotes,
        "all cores": median.total / LARGE_MACHINE_CORES,
    }
    limits = ", ".join(f"{1000 / cost:.0f} by {what}" for what, cost in serial.items() if cost)
    return (
        f"estimate, not measured: with {LARGE_MACHINE_CORES} such cores and enough parent tasks, {name} could run at "
        f"most {1000 / max(serial.values()):.0f} empty tasks a second (limits: {limits})"
    )


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    count, rounds = (40, 1) if quick else (200, 5)
    ours: list[Cost] = []
    theirs: list[Cost] = []
    leanest: list[Cost] = []
    forks = []
    sides = ((ours, BIN), (theirs, installation()), (leanest, wheel_installation(LEANEST)))
    for number in range(rounds):
        for costs, programs in sides[:: -1 if number % 2 else 1]:
            costs.append(per_task(programs, count))
        forks.append(bare_fork(count // 2))
    # The limit in bare forks only guards against a slowdown.
    parts = [("CPU, all processes", "<= 0.5", "<= 12"), ("CPU, server process", "<= 0.5", ""), ("CPU, zygotes", "", "")]
    rows = []
    for index, (what, target, in_forks) in enumerate(parts):
        values = [cost[index] for cost in ours]
        rows.append(Row(what, "ms/task", values, [cost[index] for cost in theirs], RELEASED, target))
        rows.append(Row("  in bare forks", "ms/task", values, forks, "a bare fork", in_forks))
    server = [[cost.server for cost in costs] for costs in (ours, leanest)]
    rows.append(Row("CPU, server process", "ms/task", server[0], server[1], LEANEST, "<= 1"))
    return rows, [estimate("this version", ours), estimate(RELEASED, theirs)]
