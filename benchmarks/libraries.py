"""Fan-outs of tasks that import real libraries, beside empty tasks and beside a server without automatic preloading.

A fit is a linear regression on 50 rows, in a process of its own. The second run is measured, unless the row says
otherwise.
"""

from __future__ import annotations

import itertools
import shutil
from pathlib import Path

from benchmarks import workloads
from benchmarks.serving import PROGRAMS, Server, folder
from benchmarks.table import Row
from wingbeat.machine.pool.warm_pool import MAX_MEMORY, MAX_ZYGOTES
from wingbeat.machine.system import host

NAMES = itertools.count()
TITLES = {"imports": "pandas and scikit-learn, imported", "fit": "pandas and scikit-learn, a small fit"}
ESTIMATORS = ("cluster", "decomposition", "ensemble", "linear_model", "svm", "tree", "neighbors")


def project(home: Path, imports: str, body: str) -> Path:
    place = workloads.write(home, imports, body)
    shutil.copy(PROGRAMS / "sweep.py", place)
    return place


def rate(server: Server, place: Path, count: int, kind: str = "isolated") -> float:
    """Tasks a second, from the parent's first call to the last result."""
    name = f"sweep{next(NAMES)}"
    path = server.home / name
    server.flyte_run(name, "sweep", "wide", "--n", str(count), "--path", str(path), "--kind", kind, cwd=place)
    if (phase := server.wait_end(name, sign=path)) != "SUCCEEDED":
        raise RuntimeError(f"the fan-out ended as {phase}:\n{(server.home / 'server.log').read_text()[-3000:]}")
    return count / float(path.read_text())


def second_runs(server: Server, names: list[str], count: int, rounds: int, target: str = "") -> list[Row]:
    places = {name: project(server.home, *workloads.WORKLOADS[name]) for name in ("empty", *names)}
    for place in places.values():
        rate(server, place, 4)
    rates: dict[str, list[float]] = {name: [] for name in places}
    for _, name in itertools.product(range(rounds), places):
        rates[name].append(rate(server, places[name], count))
    return [
        Row(f"{count} tasks, {TITLES.get(name, name)}", "tasks/s", rates[name], rates["empty"], "empty tasks", target)
        for name in names
    ]


def first_run(count: int, *options: str) -> float:
    with folder() as home, Server(home, *options) as server:
        return rate(server, project(home, *workloads.WORKLOADS["fit"]), count)


def memory(sets: int) -> list[Row]:
    """After each of many different import sets."""
    sizes, counts = [], []
    with folder() as home, Server(home) as server:
        plain = server.wait_zygote()
        for pair in itertools.islice(itertools.combinations(ESTIMATORS, 2), sets):
            rate(server, project(home, f"import pandas\nfrom sklearn import {', '.join(pair)}", "pass"), 2)
            warm = set(server.zygotes()) - {plain}
            sizes.append(sum(map(host.used_memory, warm)) / 2**20)
            counts.append(len(warm))
    return [
        Row(f"{sets} import sets in turn, peak memory", "MiB", [max(sizes)], [MAX_MEMORY >> 20], "the cap", "<= 1"),
        Row(f"{sets} import sets in turn, zygotes", "", [max(counts)], [MAX_ZYGOTES], "the cap", "<= 1"),
    ]


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    rounds = 1 if quick else 5
    with folder() as home, Server(home) as server:
        rows = second_runs(server, ["imports", "fit"], 60, rounds, ">= 0.4")
        if not quick:
            rows += second_runs(server, ["fit"], 1000, rounds, ">= 0.4")
    # Without preloading every task costs the same, so a short run gives the rate of a long one.
    on, off = zip(*((first_run(200), first_run(16, "--no-auto-preload")) for _ in range(rounds)), strict=True)
    rows.append(
        Row("first run of 200 fits, new server", "tasks/s", [*on], [*off], "--no-auto-preload, 16 tasks", ">= 5")
    )
    return [*rows, *memory(2 if quick else 20)], []
