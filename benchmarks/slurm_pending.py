"""What pending jobs cost Slurm's controller and the server.

One partition of the test cluster is down. It counts the controller's status requests with `sdiag`, and measures the
server's PSS. Snakemake has no row, because it polls with `sacct`, which `sdiag` does not count.
"""

from __future__ import annotations

import re
import time
from typing import TYPE_CHECKING

from benchmarks.slurm import PROGRAMS, SETTINGS, find_test_cluster
from benchmarks.table import Row

if TYPE_CHECKING:
    from tests.slurm.cluster import Cluster, LoginServer

WINDOW = 65.0
"""Seconds in which status requests are counted."""


def status_requests(cluster: Cluster) -> int:
    report = cluster.shell("sdiag", "root@head")
    return sum(map(int, re.findall(r"REQUEST_JOB_(?:USER_)?INFO(?:_SINGLE)? +\( *\d+\) +count:(\d+)", report)))


def requests_in_window(cluster: Cluster) -> int:
    before = status_requests(cluster)
    time.sleep(WINDOW)
    return status_requests(cluster) - before


def pending(server: LoginServer, counts: list[int]) -> tuple[int, float]:
    """With a run of each size that cannot start: the status requests in a window, and the server's MiB."""
    cluster = server.cluster
    cluster.shell("scontrol update PartitionName=main State=DOWN", "root@head")
    runs = [server.start("ours", "fan_out", "--count", str(count)) for count in counts]
    for run, count in zip(runs, counts, strict=True):
        server.until(run, lambda actions, count=count: len(actions) > count, timeout=300)
    while len(cluster.jobs("PD")) < min(1000, sum(min(count, 256) for count in counts)):
        time.sleep(1)
    requests = requests_in_window(cluster)
    memory = int(cluster.shell(f"awk '/^Pss:/ {{print $2}}' /proc/{server.pid}/smaps_rollup")) / 1024
    for run in runs:
        server.flyte("abort", "run", run, timeout=300)
    while cluster.jobs():
        time.sleep(1)
    cluster.shell("scontrol update PartitionName=main State=UP", "root@head")
    return requests, memory


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    find_test_cluster()
    from tests.slurm.cluster import Cluster, LoginServer

    runs = [100] * 4 if quick else [1000] * 5  # The SDK starts at most 1,000 children of a parent at once.
    with Cluster(STALE="0") as cluster:
        server = LoginServer(cluster, SETTINGS, PROGRAMS)
        server.up()
        try:
            idle = requests_in_window(cluster)
            (few, _), (many, memory) = pending(server, [10]), pending(server, runs)
        finally:
            server.stop()
    return [
        Row(f"status requests in {WINDOW:g} s, {min(sum(runs), 1000):,} jobs", "", [many], [few], "10 jobs"),
        Row(f"status requests in {WINDOW:g} s, no jobs", "", [idle], target="0"),
        Row(f"server memory, {sum(runs):,} pending tasks", "MiB", [memory], target="< 300 MiB"),
    ], []
