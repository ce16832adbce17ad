"""Empty tasks with a type plugin installed, and tasks that import sentence-transformers beside the released version.

Later runs are measured. The baseline of the first is the same environment without `flyteplugins-polars`.
"""

from __future__ import annotations

import contextlib
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from benchmarks.libraries import project, rate
from benchmarks.more_libraries import INSTALL
from benchmarks.released import RELEASED, installation
from benchmarks.serving import BIN, Server, folder
from benchmarks.table import Row


class Side(NamedTuple):
    python: Path
    tasks: int
    programs: Path = BIN


def environment(*more: str) -> Path:
    return Path(subprocess.check_output([sys.executable, INSTALL, *more], text=True).strip())


def second_runs(imports: str, rounds: int, *sides: Side) -> list[list[float]]:
    """Tasks a second, for each side and round."""
    with contextlib.ExitStack() as stack:
        runs = []
        for side in sides:
            home = stack.enter_context(folder())
            server = stack.enter_context(Server(home, "--python", str(side.python), programs=side.programs))
            server.flyte = side.python.with_name("flyte")
            runs.append((server, place := project(home, imports, "pass"), side.tasks))
            rate(server, place, 2)
        return [list(each) for each in zip(*([rate(*run) for run in runs] for _ in range(rounds)), strict=True)]


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    rounds, plain = 1 if quick else 5, environment()
    plugin, without = second_runs("", rounds, Side(environment("flyteplugins-polars"), 100), Side(plain, 100))
    imports = "from sentence_transformers import SentenceTransformer"
    ours, theirs = second_runs(imports, rounds, Side(plain, 8), Side(plain, 8, installation()))
    return [
        Row("100 empty tasks, flyteplugins-polars installed", "tasks/s", plugin, without, "without it", ">= 0.8"),
        Row("8 tasks that import sentence-transformers", "tasks/s", ours, theirs, RELEASED, ">= 5"),
    ], []
