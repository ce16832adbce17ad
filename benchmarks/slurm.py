"""Jobs on the tests' Slurm cluster, beside hand-written jobs and other tools. The method is in README.md."""

from __future__ import annotations

import re
import sys
import time
from collections import defaultdict
from pathlib import Path
from typing import TYPE_CHECKING

from uv import find_uv_bin

from benchmarks.table import Row

if TYPE_CHECKING:
    from tests.slurm.cluster import Cluster, LoginServer

PROGRAMS = Path(__file__).with_name("programs") / "slurm"
PEERS = ("snakemake", "snakemake-executor-plugin-slurm", "submitit", "parsl", "dask-jobqueue")
PEERS_VENV = "/mnt/peers"
SETTINGS = {"slurm_queues": {"cpu": "--partition=main --time=30"}, "slurm_default_queue": "cpu"}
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


def measure(*, quick: bool, install: bool, rounds: int) -> tuple[list[Row], list[str]]:
    """`install` adds the other tools."""
    import tests  # noqa: F401 (first, because scripts/ has a module of that name)

    sys.path.append(str(Path(__file__).parents[1] / "scripts"))
    from tests.slurm.cluster import PYTHON, VENV, Cluster, LoginServer, with_software

    tasks, steps, warm = (16, 3, 200) if quick else (200, 10, 2000)
    seconds: dict[str, list[float]] = defaultdict(list)
    peer_requests: list[float] = []
    with Cluster() as cluster:
        if install:
            with_software(cluster.software, find_uv_bin(), "venv", "-q", "-p", PYTHON, PEERS_VENV)
            options = ("-q", "-p", PEERS_VENV, "--compile-bytecode", "--link-mode=copy")
            with_software(cluster.software, find_uv_bin(), "pip", "install", *options, *PEERS)
        server = LoginServer(cluster, SETTINGS, PROGRAMS)

        def ours(name: str, task: str, count: int, *arguments: str) -> None:
            done = server.ask(
                "summary", 3600, run=server.start("ours", task, f"--count={count}", *arguments), wait=True
            )
            if done["phase"] != "SUCCEEDED":
                raise RuntimeError(f"{task} did not succeed: {done}")
            seconds[name].append(done["outputs"][0])

        def theirs(name: str, count: int, venv: str = PEERS_VENV) -> None:
            if install or venv == VENV:
                before, command = status_requests(cluster), (f"{venv}/bin/python", "peers.py", name, count)
                done = server.run(*command, timeout=3600, SDK_PYTHON=f"{VENV}/bin/python")
                seconds[name].append(float(done.out.split()[-1]))
                if name == "snakemake_fan_out":
                    peer_requests.append((status_requests(cluster) - before) * WINDOW / seconds[name][-1])

        server.up()
        try:
            idle = requests_in_window(cluster)
            for _ in range(rounds):
                ours("fan-out", "fan_out", tasks)
                theirs("array", tasks, VENV)
                theirs("snakemake_fan_out", tasks)
                theirs("submitit_array", tasks)
                ours("chain", "chain", steps)
                theirs("dependent", steps, VENV)
                theirs("snakemake_chain", steps)
                ours("pilots", "reusable", warm, "--queue=cpu")
                ours("local", "reusable", warm)
                theirs("parsl_pilots", warm)
                theirs("dask_jobqueue", warm)
            (few, _), (many, memory) = pending(server, [10]), pending(server, [100 if quick else 1250] * 4)
        finally:
            server.stop()

    def rates(name: str) -> list[float]:
        return [warm / each for each in seconds[name]]

    fan_out, chain, reusable = f"{tasks} one-second tasks", f"chain of {steps}", f"{warm:,} empty reusable tasks"
    jobs, waiting = ("400", "400") if quick else ("1,000", "5,000")
    compared = [
        Row(fan_out, "s", seconds["fan-out"], seconds["array"], "an array that imports the SDK", "<= 1.25"),
        Row(fan_out, "s", seconds["fan-out"], seconds["snakemake_fan_out"], "Snakemake", "< 1"),
        Row(fan_out, "s", seconds["fan-out"], seconds["submitit_array"], "submitit"),
        Row(chain, "s", seconds["chain"], seconds["dependent"], "dependent jobs that import the SDK", "<= 1.25"),
        Row(chain, "s", seconds["chain"], seconds["snakemake_chain"], "Snakemake"),
        Row(reusable, "tasks/s", rates("pilots"), rates("local"), "workers on the server's node", ">= 0.7"),
        Row(reusable, "tasks/s", rates("pilots"), rates("parsl_pilots"), "Parsl"),
        Row(reusable, "tasks/s", rates("pilots"), rates("dask_jobqueue"), "dask-jobqueue"),
        Row(f"status requests in {WINDOW:g} s, {jobs} jobs", "", [many], [few], "10 jobs"),
        Row(f"status requests in {WINDOW:g} s, {jobs} jobs", "", [many], peer_requests, f"Snakemake, {tasks} jobs"),
    ]
    rows = [
        *(row for row in compared if row.theirs),
        Row(f"status requests in {WINDOW:g} s, no jobs", "", [idle], target="0"),
        Row(f"server memory, {waiting} pending tasks", "MiB", [memory], target="< 300 MiB"),
    ]
    return rows, [] if install else [f"NOT RUN: {', '.join(PEERS)}; add --install"]
