"""One project keeps 1,000 short runs queued; how long a run of another project waits.

The server has `--cpus 1`, and each run takes half a second.
"""

from __future__ import annotations

import itertools
import time
from pathlib import Path

from flyteidl2.workflow.run_service_pb2 import CreateRunRequest

from benchmarks.serving import Server, command_spec, folder, run_identifier
from benchmarks.table import Row

TASK_SECONDS = 0.5
NUMBERS = itertools.count()


def submit(server: Server, project: str, starts: Path) -> str:
    """A run whose task appends its name and start time to `starts`."""
    name = f"run{next(NUMBERS)}"
    script = f'echo {name} $(date +%s.%N) >> "$0"; sleep {TASK_SECONDS}'
    request = CreateRunRequest(
        run_id=run_identifier(name), task_spec=command_spec("sh", "-c", script, str(starts), cpus="1")
    )
    request.run_id.project = request.task_spec.task_template.id.project = project
    request.inputs.SetInParent()
    server.call("flyteidl2.workflow.RunService/CreateRun", request.SerializeToString())
    return name


def started(starts: Path) -> dict[str, float]:
    return {name: float(at) for name, at in map(str.split, starts.read_text().splitlines())}


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    backlog, rounds = (100, 2) if quick else (1000, 5)
    waits: list[float] = []
    overtaken: list[float] = []
    with folder() as home, Server(home, "--cpus", "1") as server:
        starts = home / "starts"
        starts.touch()
        server.ask("flyteidl2.project.ProjectService/CreateProject", {"project": {"id": "other"}})
        batch: set[str] = set()
        for round in range(rounds):
            while len(batch - started(starts).keys()) <= backlog + 2:
                batch.add(submit(server, "default", starts))
            # Arrive at another point of the running task in each round.
            count = len(started(starts))
            while len(started(starts)) == count:
                time.sleep(0.005)
            time.sleep(TASK_SECONDS * round / (rounds + 1))
            begin = time.time()
            run = submit(server, "other", starts)
            while run not in (times := started(starts)):
                time.sleep(0.01)
            waits.append(times[run] - begin)
            overtaken.append(sum(begin < at < times[run] for at in times.values()))
    return [
        Row(f"of {backlog:,} queued runs, started first", "runs", overtaken, [], "", "0"),
        Row("from submission to start", "s", waits, [TASK_SECONDS] * rounds, "the time of one task", "about 1 at most"),
    ], []
