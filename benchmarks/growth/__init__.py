"""Whether an item costs the server the same among 10,000 as among 1,000, and how long other clients wait meanwhile.

It sends the SDK's requests to `wingbeat up`, over 20 connections. The items are the children of one wide run, whose
parent watches them, or runs of their own. A third shape gives each child its own key of a queue. Each operation is
measured from an idle server to an idle one, and checked in the database. Its CPU per item must at most double.

- `submit`, `pause` (and resume), `abort`: command tasks that wait for the only CPU. The pause is that of the wide run,
  or of the server.
- `list`: the same in pages of 100, then `/metrics` and the console's lists; for a wide run also the snapshots of both
  watches.
- `cancel`: one `Abort` for each child, oldest first. This and `abort` are also compared with `submit`. It costs more,
  because it reconciles each child, while most submitted children are only stored.
- `restart`: after `kill -9`, less the start-up of an empty server.
- `start`, `recover`, `prune`: tasks without a process, which wait for a queue with a limit of 8 and then succeed. They
  are recovered as by `flyte rerun --recover`, and both copies are pruned.
- `wake`: suspended tasks without a process, each of which gets a signal and succeeds.
- `sdk`: a real parent with 1,000 children that sleep, and the abort of its run.
- `admit`: the engine's admission and budget without a server, also with 100,000 runs and 10,000 keys.

The stall is the longest of the requests, a read and a write in turn, that another client sends ten times a second. It
needs an idle machine. The step is the most CPU that the event loop used between two ticks of a 25 ms timer, which
other load changes little. The longest step in `submit` is one pass of Python's cycle collector.
"""

from __future__ import annotations

import os
import sys
from collections import defaultdict
from collections.abc import Sequence

from benchmarks.growth import admission, scenarios
from benchmarks.growth.bench import Cost, bench
from benchmarks.growth.shapes import SHAPES
from benchmarks.table import Row

SIZES = (1_000, 10_000)
OPERATIONS = (*(name for names in scenarios.SCENARIOS.values() for name in names), "sdk", "admit")
KEYED_OPERATIONS = ("submit", "abort", "start")
"""The others do not depend on the queue."""
STALL = "<= 250 ms"


def _cost_rows(what: str, large: Cost, small: Cost, baseline: str) -> list[Row]:
    return [
        Row(what, "ms of CPU/item", [large.cpu], [small.cpu], baseline, "<= 2"),
        Row("  longest API stall", "ms", [large.stall], [small.stall], baseline, STALL),
        Row("  longest step of the event loop", "ms of CPU", [large.step], [small.step], baseline),
    ]


def _ending_rows(title: str, costs: dict[str, Cost]) -> list[Row]:
    return [
        Row(f"{name}, {title}", "ms of CPU/item", [costs[name].cpu], [costs["submit"].cpu], "submit", "<= 1.5")
        for name in ("cancel", "abort")
        if name in costs
    ]


def _shape_rows(shape: str, operations: Sequence[str], sizes: Sequence[int]) -> list[Row]:
    title = SHAPES[shape].title
    chosen = [name for name in operations if shape != "keys" or name in KEYED_OPERATIONS]
    costs: dict[int, dict[str, Cost]] = defaultdict(dict)
    for scenario, names in scenarios.SCENARIOS.items():
        for size in sizes if set(names) & set(chosen) else ():
            print(f"{title}, {size:,}:", file=sys.stderr)
            with bench(size, costs[size], *scenarios.SERVER_OPTIONS) as it:
                scenario(it, SHAPES[shape], chosen)
    small, large = (costs[size] for size in sizes)
    what, baseline = f"{title}, {sizes[1]:,} items", f"{sizes[0]:,} items"
    rows = [row for name in large for row in _cost_rows(f"{name}, {what}", large[name], small[name], baseline)]
    if "submit" in large:
        rows.append(Row(f"peak memory, {what} waiting", "MiB", [large["submit"].memory]))
    return rows + _ending_rows(what, large)


def measure(
    *, quick: bool, operations: Sequence[str], shapes: Sequence[str], sizes: Sequence[int], waiting_runs: int
) -> tuple[list[Row], list[str]]:
    """The options that are empty or 0 have their defaults."""
    operations, sizes = operations or OPERATIONS, sizes or ((30, 300) if quick else SIZES)
    rows = [row for shape in shapes or SHAPES for row in _shape_rows(shape, operations, sizes)]
    costs: dict[str, Cost] = {}
    if "sdk" in operations:
        with bench(sizes[0], costs) as it:
            scenarios.real_parent(it)
        rows += _ending_rows(f"the SDK's parent with {sizes[0]:,} children", costs)
        rows.append(Row("  longest API stall", "ms", [costs["abort"].stall], target=STALL))
    if "admit" in operations:
        rows += admission.rows(sizes)
    if waiting_runs:
        with bench(waiting_runs, costs, *scenarios.SERVER_OPTIONS) as it:
            scenarios.waiting(it, SHAPES["many"], ())
        cost, what = costs["submit"], f"submit, {waiting_runs:,} waiting runs"
        rows.append(Row(what, "ms of CPU/item", [cost.cpu]))
        limit = 300 + waiting_runs * 25 // 1024  # Only a guard: each waiting run stays in memory, with about 20 KiB.
        rows.append(Row("  peak memory", "MiB", [cost.memory], target=f"<= {limit} MiB"))
        rows.append(Row("  longest API stall", "ms", [cost.stall], target=STALL))
        rows.append(Row("  longest step of the event loop", "ms of CPU", [cost.step]))
    return rows, [f"load average at the end: {os.getloadavg()[0]:.1f}; stalls need an idle machine"]
