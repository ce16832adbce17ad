import contextlib

import pytest
from tests.support.waiting import until

from .cluster import Cluster, LoginServer

SETTINGS = {
    "slurm_queues": {
        "cpu": "--partition=main --time=30",
        "per-cpu": "-p main --mem-per-cpu={memory_per_cpu}M --account lab",
        "small": "--qos=small",
        "overlong": "--qos=normal --time=2:00:00",
        "minute": "--time=1",
    },
    "slurm_default_queue": "cpu",
    "slurm_gpus": {"A100": "--partition=gpu --gres=gpu:a100:{gpus}"},
    "slurm_interruptible": "--partition=scavenger",
    "slurm_poll_interval": "2s",
}
WRAPPER = """#!/bin/sh
# Records the call, and greets as some sites do.
echo "$(basename "$0") $*" >> "$(dirname "$0")/calls"
echo "Welcome! 42 jobs timed out last week; maintenance begins in"; echo 7
echo "sbatch: error: connection refused? Write to the help desk" >&2
exec /usr/bin/$(basename "$0") "$@"
"""


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    for item in items:
        clusters = {"cluster", "stale_cluster", "ml_cluster"} & {*item.fixturenames}
        if clusters and item.nodeid.startswith("tests/slurm/"):
            stage = pytest.mark.slurm_ml if "ml_cluster" in clusters else pytest.mark.slurm
            for mark in (pytest.mark.slow, stage, pytest.mark.timeout(600)):
                item.add_marker(mark)


@contextlib.contextmanager
def serving(cluster, start=True, **settings):
    server = LoginServer(cluster, SETTINGS | settings)
    for name in ("sbatch", "squeue", "scancel", "sacct", "sinfo", "scontrol"):
        cluster.write(f"{server.project}/bin/{name}", WRAPPER, 0o755)
    try:
        if start:
            server.up()
        yield server
    finally:
        server.stop()
        cluster.shell("scancel --user=user1; scancel --user=user2", "root@head")
        until(lambda: not cluster.jobs(), 90, cluster.jobs, interval=0.5)


@pytest.fixture(scope="session")
def cluster():
    with Cluster() as cluster:
        yield cluster


@pytest.fixture(scope="session")
def stale_cluster():
    """No accounting, each host caches the shared folder for 30 seconds, and Slurm signals every process of a job."""
    with Cluster(STALE="30", ACCOUNTING="0", CGROUP_CONF="SignalChildrenProcesses=yes") as cluster:
        yield cluster


@pytest.fixture(scope="session")
def ml_cluster():
    """With PyTorch, Transformers, FastAPI and a small language model."""
    with Cluster(libraries=True) as cluster:
        yield cluster


def calls(server, command):
    """Those that the server has made, without the checks at its start."""
    lines = (server.home / "bin/calls").read_text().splitlines()
    return [line for line in lines if line.startswith(f"{command} ") and "--test-only" not in line]


def lines(server, name):
    path = server.home / name
    return path.read_text().split() if path.exists() else []


def started(server, gate, count=1):
    """Waits until the task at that gate has started so often, and returns what it noted last."""
    until(lambda: len(lines(server, f"{gate}.starts")) >= count, 120, server.log_tail)
    return lines(server, f"{gate}.starts")[-1]


def says(server, run, text):
    """Waits until `wingbeat why` has the text."""
    return until(lambda: text in (said := server.why(run)) and said, 90, lambda: server.why(run), interval=1)


def events(done, action="a0"):
    return "\n".join(reason for attempt in done["actions"][action]["each"] for reason in attempt["reasons"])


@contextlib.contextmanager
def nodes_taken(cluster, share="--exclusive"):
    """Another user holds that share of both nodes of the partition `main`."""
    job = cluster.shell(f"sbatch --parsable -N2 {share} --wrap 'sleep 600'", "user2@login").strip()
    try:
        until(lambda: job in [each["id"] for each in cluster.jobs("R")], 60, cluster.jobs, interval=0.5)
        yield
    finally:
        cluster.shell(f"scancel {job}", "user2@login")
