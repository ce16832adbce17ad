"""Jobs on the tests' Slurm cluster, beside hand-written jobs and other tools. The method is in README.md.

It needs root, and a round takes 20 minutes. Snakemake, submitit, Parsl and dask-jobqueue need `--install`.
"""

from __future__ import annotations

import sys
from collections import defaultdict
from pathlib import Path

from uv import find_uv_bin

from benchmarks.table import Row

PROGRAMS = Path(__file__).with_name("programs") / "slurm"
PEERS = ("snakemake", "snakemake-executor-plugin-slurm", "submitit", "parsl", "dask-jobqueue")
PEERS_VENV = "/mnt/peers"
SETTINGS = {"slurm_queues": {"cpu": "--partition=main --time=30"}, "slurm_default_queue": "cpu"}


def find_test_cluster() -> None:
    """Call it before importing `tests.slurm`."""
    import tests  # noqa: F401 (first, because scripts/ has a module of that name)

    sys.path.append(str(Path(__file__).parents[1] / "scripts"))


def measure(*, quick: bool, install: bool, rounds: int) -> tuple[list[Row], list[str]]:
    """`install` adds the other tools."""
    find_test_cluster()
    from tests.slurm.cluster import PYTHON, VENV, Cluster, LoginServer, with_software

    tasks, steps, warm = (16, 3, 200) if quick else (200, 10, 2000)
    seconds: dict[str, list[float]] = defaultdict(list)
    with Cluster(STALE="0") as cluster:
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
                command = (f"{venv}/bin/python", "peers.py", name, count)
                done = server.run(*command, timeout=3600, SDK_PYTHON=f"{VENV}/bin/python")
                seconds[name].append(float(done.out.split()[-1]))

        server.up()
        try:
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
        finally:
            server.stop()
    return rows_of(seconds, tasks, steps, warm), [] if install else [f"NOT RUN: {', '.join(PEERS)}; add --install"]


def rows_of(seconds: dict[str, list[float]], tasks: int, steps: int, warm: int) -> list[Row]:
    def rates(name: str) -> list[float]:
        return [warm / each for each in seconds[name]]

    fan_out, chain, reusable = f"{tasks} one-second tasks", f"chain of {steps}", f"{warm:,} empty reusable tasks"
    compared = [
        Row(fan_out, "s", seconds["fan-out"], seconds["array"], "an array that imports the SDK", "<= 1.25"),
        Row(fan_out, "s", seconds["fan-out"], seconds["snakemake_fan_out"], "Snakemake", "< 1"),
        Row(fan_out, "s", seconds["fan-out"], seconds["submitit_array"], "submitit"),
        Row(chain, "s", seconds["chain"], seconds["dependent"], "dependent jobs that import the SDK", "<= 1.25"),
        Row(chain, "s", seconds["chain"], seconds["snakemake_chain"], "Snakemake"),
        Row(reusable, "tasks/s", rates("pilots"), rates("local"), "workers on the server's node", ">= 0.7"),
        Row(reusable, "tasks/s", rates("pilots"), rates("parsl_pilots"), "Parsl"),
        Row(reusable, "tasks/s", rates("pilots"), rates("dask_jobqueue"), "dask-jobqueue"),
    ]
    return [row for row in compared if row.theirs]
