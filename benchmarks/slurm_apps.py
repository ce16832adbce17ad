"""Apps as Slurm jobs, beside the same server in a hand-written job.

A FastAPI app on the test cluster is called from the login node. A wake is timed from the request to its answer, and
the hand-written job, which runs Uvicorn, from `sbatch` to its first answer. What the ingress adds is the median of
2,000 requests through its TLS listener, less that of direct requests to the same server on the same node.
"""

from __future__ import annotations

import time

from benchmarks.slurm import find_test_cluster
from benchmarks.table import Row

SETTINGS = {"slurm_queues": {"cpu": "--nodelist=node1 --time=30"}, "slurm_open_ports": True}
BY_HAND = "python -m uvicorn service:app --host 0.0.0.0 --port 9000"
SBATCH = ("sbatch", "--nodelist=node1", "--cpus-per-task=1", "--mem=400M", "--job-name=hand", f"--wrap={BY_HAND}")
DIRECT_ON_NODE, DIRECT_HERE = "http://node1:9000/who", "http://127.0.0.1:9000/who"


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    find_test_cluster()
    from tests.slurm.apps import Apps
    from tests.slurm.cluster import Cluster, LoginServer

    rounds, requests = (1, 200) if quick else (5, 2000)
    ours, theirs, latencies = [], [], []
    with Cluster(libraries=True, STALE="0") as cluster:
        server = LoginServer(cluster, SETTINGS)
        server.up()
        try:
            apps = Apps(server)

            def timer(*arguments: object) -> list[float]:
                return [*map(float, server.run("python", "timer.py", *arguments, **apps.variables).out.split())]

            def when_idle() -> None:
                while cluster.jobs():
                    time.sleep(0.5)
                time.sleep(3)  # Slurm starts a job at once only if it has not just scheduled.

            apps.serve("remote", queue="cpu", auth=False, replicas=(0, 1), idle=2)
            remote, local = f"{apps.url('remote')}/who", f"{apps.url('local')}/who"
            for _ in range(rounds):
                cluster.shell("scancel --name=hand")
                when_idle()
                ours += timer("wake", remote)
                when_idle()
                theirs += timer("by_hand", DIRECT_ON_NODE, *SBATCH)
            apps.serve("remote", queue="cpu", auth=False)
            timer("by_hand", DIRECT_HERE, "setsid", "--fork", "sh", "-c", f"exec {BY_HAND} >/dev/null 2>&1")
            apps.serve("local", auth=False)
            for _ in range(rounds):
                latencies.append(timer("latency", requests, remote, DIRECT_ON_NODE, local, DIRECT_HERE))
        finally:
            server.stop()
    on_node, here = ([1000 * (each[at] - each[at + 1]) for each in latencies] for at in (0, 2))
    return [
        Row("wake from zero", "s", ours, theirs, "a hand-written job of the same app"),
        Row("added to a wake", "s", [a - b for a, b in zip(ours, theirs, strict=True)], target="<= 1 s"),
        Row("added to a request", "ms", on_node, here, "the ingress with a local replica"),
        Row(
            "added beyond the local ingress",
            "ms",
            [a - b for a, b in zip(on_node, here, strict=True)],
            target="<= 1 ms",
        ),
    ], []
