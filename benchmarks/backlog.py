"""How fast warm workers work off 10,000 waiting runs of one task, beside DBOS and Temporal, run as in `peers.py`.

The runs are submitted behind a full queue with a limit of 32. It is then freed, and the time until the last result
is measured. DBOS does the same with queued workflows, with its database in WAL mode. Temporal, tuned as for
`steps`, has workflows of one activity, which are all started before their worker.
"""

from __future__ import annotations

import time

from benchmarks import workloads
from benchmarks.growth.bench import bench
from benchmarks.growth.scenarios import fill_queue
from benchmarks.growth.shapes import QUEUE, RUNS
from benchmarks.peers import Peer, play
from benchmarks.processes import cpu_clock
from benchmarks.serving import folder
from benchmarks.steps import create_request, deploy, install_peers, is_installed, run
from benchmarks.table import Row
from wingbeat.resources import ActionPhase

TASK = "warm.single"
CONCURRENCY = 32
"""Of the queue and the worker, here and in DBOS. Temporal's worker has its default of 100."""


def work_off(count: int) -> tuple[float, float]:
    """Runs a second, and the server's CPU for each in milliseconds."""
    with bench(count, {}, "--queues", f"{QUEUE}={CONCURRENCY}") as it:
        deploy(it.server, "backlog.py")
        run(it.server, TASK, i=0)
        free = fill_queue(it, CONCURRENCY)
        requests = [create_request(TASK, i=i) for i in range(count)]
        for request in requests:
            request.run_spec.queue = QUEUE
        it.send(f"{RUNS}/CreateRun", requests)
        it.settle()
        begin, before = time.monotonic(), cpu_clock(it.server.pid)
        free()
        runs = "SELECT COUNT(*) FROM actions WHERE org = 'local' AND project = 'default' AND domain = 'development'"
        while it.number(f"{runs} AND parent = '' AND phase <= {ActionPhase.RUNNING:d}"):
            time.sleep(0.2)
        seconds, cpu = time.monotonic() - begin, cpu_clock(it.server.pid) - before
        it.expect(count + 1, f"phase = {ActionPhase.SUCCEEDED:d}")
    return count / seconds, cpu / count * 1000


def measure(*, quick: bool, install: bool, rounds: int) -> tuple[list[Row], list[str]]:
    count = 300 if quick else 10_000
    if install:
        install_peers("temporal", "dbos")
    peers = [
        Peer("dbos", "backlog", "DBOS, queued workflows", longest=1800),
        Peer("temporal", "backlog", "Temporal, tuned", longest=1800),
    ]
    for peer in peers:
        if not is_installed(peer.name):
            peer.problem = "it is not installed; with micromamba on PATH, run: python -m benchmarks --install backlog"
    ours = []
    for _ in range(rounds):
        ours.append(work_off(count))
        for peer in peers:
            if not peer.problem:
                with folder() as home:
                    play(peer, count, home, workloads.write(home, *workloads.WORKLOADS["empty"]))
    rates, costs = map(list, zip(*ours, strict=True))
    rows = [Row(f"{count:,} waiting runs of one task", "runs/s", rates, x.rates, x.text, "> 1") for x in peers]
    versions = sorted(f"{peer.name} {peer.version}" for peer in peers if peer.version)
    notes = [f"versions: {', '.join(versions)}"] if versions else []
    notes += [f"NOT RUN: {peer.text}: {peer.problem}" for peer in peers if peer.problem]
    return [*rows, Row("  CPU, server process", "ms/run", costs)], notes
