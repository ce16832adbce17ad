"""What observation adds to a task that imports pandas and reads 1,000 CSV files of 100 rows with it.

Its parent times the call, so the start of the observer and the storing of its record count. Observed and plain runs
alternate on one server, after two unmeasured pairs. A round is the median of three pairs. By default the server
preloads pandas; the second row is for a server that does not.
"""

from __future__ import annotations

import itertools
from functools import partial
from pathlib import Path
from statistics import median

from benchmarks.serving import Server, folder
from benchmarks.table import Row
from benchmarks.terminal import alternating, cpu_when_idle
from wingbeat.resources.observation import OBSERVATION_FILE, parse_observation
from wingbeat.resources.reuse import LABEL_OBSERVE

FILES, ROWS = 1000, 100
_NUMBERS = itertools.count()


def seconds(server: Server, files: Path, *, observed: bool) -> float:
    name = f"read{next(_NUMBERS)}"
    result = server.home / name
    inputs = ("--folder", str(files), "--rows", str(FILES * ROWS), "--result", str(result))
    cpu_when_idle()
    server.flyte_run(name, "reader", "main", *inputs, options=("--label", f"{LABEL_OBSERVE}=true") if observed else ())
    if (phase := server.wait_end(name, sign=result)) != "SUCCEEDED":
        raise RuntimeError(f"run {name} is {phase}:\n{server.log_tail()}")
    records = (path for path in server.data.rglob(OBSERVATION_FILE) if name in path.parts)
    if observed != any(len(parse_observation(path.read_bytes()).files) > FILES for path in records):
        raise RuntimeError(f"run {name} was {'not ' if observed else ''}observed")
    return float(result.read_text())


def row(what: str, files: Path, rounds: int, pairs: int, *options: str) -> Row:
    with folder() as home, Server(home, *options) as server:
        sides = [partial(seconds, server, files, observed=observed) for observed in (True, False)]
        alternating(2, *sides)
        medians = [[median(side) for side in alternating(pairs, *sides)] for _ in range(rounds)]
    return Row(what, "s", *map(list, zip(*medians, strict=True)), "not observed", "ratio <= 1.05")


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    rounds, pairs = (1, 1) if quick else (5, 3)
    with folder() as files:
        for number in range(FILES):
            lines = (f"{row},item {number},{row * number / 7:.3f}\n" for row in range(ROWS))
            (files / f"{number}.csv").write_text("id,name,price\n" + "".join(lines))
        return [
            row("pandas is preloaded", files, rounds, pairs),
            row("pandas is imported by the task", files, rounds, pairs, "--no-auto-preload"),
        ], []
