"""200,000 actions in small runs, with retention on: memory and disk must level off.

It runs once, at up to 110 actions a second. Each run has 12 traces and 12 children in a reusable environment; every
fifth parent is isolated, the others reusable. Figures are means of samples every 7 seconds. Each run's uploaded
inputs stay, because `keep_uploads` keeps them for an hour at least. The cost without retention is the growth over
2,500 actions.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import statistics
import subprocess
import time
from collections import deque
from pathlib import Path

from flyteidl2.task.task_definition_pb2 import TaskIdentifier
from flyteidl2.workflow.run_service_pb2 import CreateRunRequest, WatchActionsRequest

from benchmarks.processes import pss
from benchmarks.serving import PROGRAMS, Server, folder, run_identifier
from benchmarks.table import Row

RUN_SIZE = 25
ACTIONS_PER_SECOND = 110
"""At most. What retention keeps is proportional to the rate."""
IN_FLIGHT = 4
SAMPLE_SECONDS = 7  # no divisor of the sweep intervals
RETENTION = ("--keep-runs", "40s", "--gc-ttl", "0")
PARENTS = ("small.main", *["warm.warm_main"] * 4)
MEASURES = (
    ("memory (PSS), server", "MiB"),
    ("memory (PSS), all processes", "MiB"),
    ("disk, data folder", "MiB"),
    ("files and folders", ""),
    ("open descriptors, server", ""),
)


def deploy(server: Server) -> None:
    command = [server.flyte, "--config", server.data / "flyte.yaml", "deploy", "--version", "v1", "small.py", "env"]
    subprocess.run(command, env=server.env, cwd=PROGRAMS, check=True, capture_output=True)


def submit(server: Server, number: int) -> str:
    """Start a run, and open and drop a watch on it, as a client that is interrupted does."""
    parent = PARENTS[number % len(PARENTS)]
    task = TaskIdentifier(org="local", project="default", domain="development", name=parent, version="v1")
    request = CreateRunRequest(run_id=run_identifier(f"soak{number}"), task_id=task)
    for name, value in (("first", number * RUN_SIZE), ("children", RUN_SIZE - 1)):
        request.inputs.literals.add(name=name).value.scalar.primitive.integer = value
    server.call("flyteidl2.workflow.RunService/CreateRun", request.SerializeToString())
    watch = WatchActionsRequest(run_id=request.run_id).SerializeToString()
    with contextlib.closing(server.stream("flyteidl2.workflow.RunService/WatchActions", watch)) as messages:
        next(messages)
    return str(request.run_id.name)


def finish(server: Server, run: str) -> None:
    if (phase := server.wait_end(run)) != "SUCCEEDED":
        raise RuntimeError(f"{run} ended as {phase}:\n{(server.home / 'server.log').read_text()[-3000:]}")


def disk(top: Path) -> tuple[float, int]:
    """MiB of allocated blocks, and the number of entries."""
    blocks = entries = 0
    for parent, folders, files in os.walk(top):
        for name in folders + files:
            with contextlib.suppress(FileNotFoundError):
                blocks += Path(parent, name).lstat().st_blocks
                entries += 1
    return blocks * 512 / 2**20, entries


def sample(server: Server) -> tuple[float, ...]:
    total = 0
    for pid in server.processes():
        with contextlib.suppress(OSError):
            total += pss(pid)
    descriptors = len(list(Path(f"/proc/{server.pid}/fd").iterdir()))
    return pss(server.pid) / 2**20, total / 2**20, *disk(server.data), descriptors


def soak(server: Server, runs: int) -> tuple[list[list[tuple[float, ...]]], float]:
    """The samples of each third, and the rate that was reached."""
    thirds: list[list[tuple[float, ...]]] = [[], [], []]
    running: deque[str] = deque()
    begin = due = sampled = time.monotonic()
    for number in range(runs):
        time.sleep(max(due - time.monotonic(), 0))
        due = max(due + RUN_SIZE / ACTIONS_PER_SECOND, time.monotonic() - 1)
        running.append(submit(server, number))
        if len(running) > IN_FLIGHT:
            finish(server, running.popleft())
        if time.monotonic() - sampled >= SAMPLE_SECONDS:
            sampled = time.monotonic()
            thirds[3 * number // runs].append(sample(server))
    for run in running:
        finish(server, run)
    return thirds, runs * RUN_SIZE / (time.monotonic() - begin)


def cost_per_action(runs: int) -> list[Row]:
    """With default settings, nothing is pruned or garbage-collected within the hour."""
    numbers = itertools.count()
    with folder() as home, Server(home) as server:
        deploy(server)
        samples = []
        for _ in range(2):  # The first batch fills the caches and the database's write-ahead log.
            for run in [submit(server, next(numbers)) for _ in range(runs)]:
                finish(server, run)
            samples.append(sample(server))
    memory, _, blocks, entries, _ = ((b - a) / (runs * RUN_SIZE) for a, b in zip(*samples, strict=True))
    return [
        Row("without retention: server memory", "KiB/action", [memory * 1024]),
        Row("without retention: disk", "KiB/action", [blocks * 1024]),
        Row("without retention: files and folders", "per action", [entries]),
    ]


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    actions = 20_000 if quick else 200_000
    with folder() as home, Server(home, *RETENTION) as server:
        deploy(server)
        (_, middle, last), rate = soak(server, actions // RUN_SIZE)
    rows = [
        Row(
            f"last third: {what}",
            unit,
            [statistics.mean(each[at] for each in last)],
            [statistics.mean(each[at] for each in middle)],
            "the middle third",
            "<= 1.1",
        )
        for at, (what, unit) in enumerate(MEASURES)
    ]
    note = f"{actions:,} actions in runs of {RUN_SIZE}, {rate:.0f} a second, with `{' '.join(RETENTION)}`"
    return rows + cost_per_action(10 if quick else 100), [note]
