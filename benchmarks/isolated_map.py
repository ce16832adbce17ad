"""A map of tasks that each get their own process, beside release 0.5.0 and the SDK's local mode.

One task takes a dataclass, prices an order and returns another dataclass. The empty one returns its integer. The parent
times `flyte.map` and checks its results. Both versions are installed from a wheel, and take turns for five rounds after
an unmeasured run. The team server has `--auth` and sandboxes.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Callable
from functools import partial
from pathlib import Path

from benchmarks.auth import log_in
from benchmarks.released import REPOSITORY, install_wheel, wheel_installation
from benchmarks.serving import PROGRAMS, Server, folder
from benchmarks.table import Row

BASELINE = "0.5.0"
RELEASE, LOCAL = f"release {BASELINE}", "flyte run --local"


def milliseconds(server: Server, count: int, *options: str, local: bool = False) -> float:
    """For each task of one map."""
    program, *run = LOCAL.split() if local else ("wingbeat", "run", "--data-dir", server.data)
    command = [server.programs / program, *run, "orders.py", "main", "--n", str(count), *options]
    done = subprocess.run(command, env=server.env, cwd=server.home / "project", capture_output=True, text=True)
    if done.returncode or not (found := re.search(r"seconds=([\d.]+)", done.stdout)):
        raise RuntimeError(f"{program} run ended with {done.returncode}:\n{done.stdout[-3000:]}{done.stderr[-3000:]}")
    return float(found[1]) / count * 1000


def prepared(home: Path, programs: Path, *options: str) -> Server:
    (home / "project").mkdir(parents=True)
    shutil.copy(PROGRAMS / "orders.py", home / "project")
    return Server(home, *options, programs=programs)


def alternating(rounds: int, count: int, *sides: Callable[[int], float]) -> list[list[float]]:
    times: dict[Callable[[int], float], list[float]] = {side: [] for side in sides}
    for side in sides:
        side(4)
    for number in range(rounds):
        for side in sides[::-1] if number % 2 else sides:
            times[side].append(side(count))
    return list(times.values())


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    count, rounds = (8, 1) if quick else (100, 5)
    with folder() as home:
        programs, released = install_wheel(REPOSITORY, home / "wheel"), wheel_installation(BASELINE)
        with prepared(home / "a", programs) as ours, prepared(home / "b", released) as theirs:
            sides = partial(milliseconds, ours), partial(milliseconds, theirs), partial(milliseconds, ours, local=True)
            real, real_before, local = alternating(rounds, count, *sides)
            sides = (lambda n, server=server: milliseconds(server, n, "--empty") for server in (ours, theirs))
            empty, empty_before = alternating(rounds, count, *sides)
        with prepared(home / "c", programs, "--auth") as ours, prepared(home / "d", released, "--auth") as theirs:
            for server in (ours, theirs):
                log_in(server)
            sides = partial(milliseconds, ours), partial(milliseconds, theirs)
            team, team_before = alternating(rounds, count // 2, *sides)
    rows = [
        Row(f"{count} tasks with dataclasses", "ms a task", real, real_before, RELEASE, "<= 0.75"),
        Row(f"{count} tasks with dataclasses", "ms a task", real, local, LOCAL),
        Row(f"{count} empty tasks", "ms a task", empty, empty_before, RELEASE, "<= 0.75"),
        Row(f"{count // 2} tasks with dataclasses, team server", "ms a task", team, team_before, RELEASE, "<= 0.75"),
    ]
    return rows, []
