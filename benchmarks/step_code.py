"""What a step's own code adds to its cost: a long function, and a table that a trace reads."""

from __future__ import annotations

import subprocess
from collections import defaultdict
from pathlib import Path

from benchmarks.serving import Server, folder
from benchmarks.steps import run
from benchmarks.table import Row

LINES, OBJECTS = 60, 5000
PROGRAM = """
import dataclasses, pathlib, time
import flyte

warm = flyte.TaskEnvironment("warm", reusable=flyte.ReusePolicy(replicas=1, concurrency=10, idle_ttl=600))
env = flyte.TaskEnvironment("code", depends_on=[warm])

@dataclasses.dataclass
class Product:
    number: int
    name: str

TABLE = [Product(number, f"product {{number}}") for number in range({objects})]

@warm.task
async def short(i: int) -> int:
    return i

@warm.task
async def long(i: int) -> int:
{lines}
    return i

@flyte.trace
async def empty(i: int) -> int:
    return i

@flyte.trace
async def reading(i: int) -> int:
    return TABLE[i].number

@env.task
async def chain(kind: str, n: int, path: str) -> None:
    step = {{"short": short, "long": long, "empty": empty, "reading": reading}}[kind]
    await step(n)
    begin = time.monotonic()
    assert [await step(i) for i in range(n)] == list(range(n))
    pathlib.Path(path).write_text(str((time.monotonic() - begin) / n * 1000))
"""


def deploy(server: Server, project: Path) -> None:
    branches = (f"    if i == -{each}:\n        i = sum(range(i * {each}))" for each in range(1, LINES // 2 + 1))
    project.mkdir()
    (project / "sized.py").write_text(PROGRAM.format(objects=OBJECTS, lines="\n".join(branches)))
    command = [server.flyte, "--config", server.data / "flyte.yaml", "deploy", "--version", "v1", "sized.py", "env"]
    subprocess.run(command, env=server.env, cwd=project, check=True, capture_output=True)


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    rounds, count = (1, 20) if quick else (5, 200)
    times: dict[str, list[float]] = defaultdict(list)
    with folder() as home, Server(home) as server:
        deploy(server, home / "project")
        for _ in range(rounds):
            for kind in ("short", "long", "empty", "reading"):
                run(server, "code.chain", kind=kind, n=count, path=str(home / "result"))
                times[kind].append(float((home / "result").read_text()))
    table = f"a trace that reads a table of {OBJECTS:,} objects"
    return [
        Row(f"a reusable step of {LINES} lines", "ms/step", times["long"], times["short"], "one line", "<= 1.15"),
        Row(table, "ms/step", times["reading"], times["empty"], "an empty trace", "<= 2"),
    ], []
