"""The CPU time of a Slurm job that runs an empty task, beside an interpreter that only imports the SDK.

A chain of tasks runs on the test cluster, which needs root. Each job's step measures the import, and then Wingbeat's
supervisor with the task. Slurm's own processes are not counted, nor is the first job, which fills caches.
"""

from __future__ import annotations

from benchmarks.slurm import PROGRAMS, SETTINGS, find_test_cluster
from benchmarks.table import Row


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    find_test_cluster()
    from tests.slurm.cluster import VENV, Cluster, LoginServer

    with Cluster(STALE="0") as cluster:
        server = LoginServer(cluster, SETTINGS, PROGRAMS)
        srun = server.home / "bin" / "srun"
        srun.write_text(f'#!/bin/sh\nexec {VENV}/bin/python {server.project}/timed_step.py srun "$@"\n')
        srun.chmod(0o755)
        server.configure(SETTINGS | {"slurm_setup": f"export PATH={server.project}/bin:$PATH"})
        server.up()
        try:
            done = server.go("ours", "chain", f"--count={4 if quick else 11}", timeout=600)
            if done["phase"] != "SUCCEEDED":
                raise RuntimeError(f"the chain did not succeed: {done}")
        finally:
            server.stop()
        pairs = [line.split() for line in (server.home / "cpu-seconds").read_text().splitlines()[1:]]
    imports, jobs = ([float(pair[at]) for pair in pairs] for at in range(2))
    return [Row("CPU time of a job", "s", jobs, imports, "importing the SDK", "<= 1.3")], []
