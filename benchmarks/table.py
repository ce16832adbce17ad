"""What a program measured: rows of ours, the peer or floor, and their ratio; printed as a table and kept as JSON."""

from __future__ import annotations

import dataclasses
import datetime as dt
import json
import math
import os
import platform
import statistics
from pathlib import Path
from typing import Any

from wingbeat import __version__

RESULTS = Path(__file__).parent / "results"
PUBLISHED = (
    "terminal",
    "edits",
    "last_step",
    "observation",
    "second_run",
    "journey",
    "peers",
    "isolated_map",
    "steps",
    "step_code",
    "suspended",
    "ray_serve",
    "ingress",
    "idle",
    "slurm",
    "executor",
    "backup",
)
"""The benchmarks that have a table in README.md."""
ADDED_DISK = ", added disk"
"""Ends the name of a journey step's second row."""
TORCH_JOURNEY = "journey_torch"
"""The name of the results of `journey --torch`."""


@dataclasses.dataclass
class Row:
    """`ours` and `theirs` hold a value for each round. The ratio is taken round by round, so that both sides of it
    saw the same machine."""

    what: str
    unit: str
    ours: list[float]
    theirs: list[float] = dataclasses.field(default_factory=list)
    peer: str = ""
    target: str = ""

    @property
    def ratios(self) -> list[float]:
        if len(self.ours) == len(self.theirs):
            return [a / b for a, b in zip(self.ours, self.theirs, strict=True) if b]
        return [statistics.median(self.ours) / statistics.median(self.theirs)] if self.ours and self.theirs else []

    def cells(self) -> list[str]:
        return [
            self.what,
            self.unit,
            spread(self.ours),
            spread(self.theirs),
            spread(self.ratios),
            self.peer,
            self.target,
        ]


def spread(values: list[float]) -> str:
    """The median, and the least and greatest where there are several."""
    if not values:
        return ""
    middle = number(statistics.median(values))
    return middle if len(values) == 1 else f"{middle} ({number(min(values))}..{number(max(values))})"


def number(value: float) -> str:
    return f"{value:.0f}" if abs(value) >= 100 else f"{value:.3g}"


def percentile(values: list[float], share: float) -> float:
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(len(ordered) * share))]


def median_interval(values: list[float]) -> tuple[float, float]:
    """Between which of the values the true median is, with at least 95 % confidence, whatever their distribution: from
    the ranks that a binomial of 1/2 leaves out less than 2.5 % of the time. All of them where there are few."""
    ordered, count = sorted(values), len(values)
    rank, beyond = 0, 0.5**count
    while (beyond := beyond + math.comb(count, rank + 1) * 0.5**count) <= 0.025:
        rank += 1
    return ordered[rank], ordered[-1 - rank]


HEADS = ["Measure", "Unit", "Wingbeat", "Baseline", "Ratio", "Compared with", "Target"]


def markdown(rows: list[Row]) -> str:
    table = [HEADS, *(row.cells() for row in rows)]
    widths = [max(len(line[column]) for line in table) for column in range(len(HEADS))]
    lines = [
        "| " + " | ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)) + " |" for line in table
    ]
    lines.insert(1, "|" + "|".join("-" * (width + 2) for width in widths) + "|")
    return "\n".join(lines)


def machine() -> dict[str, Any]:
    model = ""
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith("model name"):
            model = line.partition(":")[2].strip()
            break
    return {
        "cpu": model,
        "cpus": len(os.sched_getaffinity(0)),
        "kernel": platform.release(),
        "python": platform.python_version(),
        "load": [round(x, 1) for x in os.getloadavg()],
    }


def save(name: str, rows: list[Row], notes: list[str]) -> None:
    """Into results/<name>.json, which git ignores, and for a published benchmark into results/latest.json."""
    RESULTS.mkdir(exist_ok=True)
    value = {
        "at": dt.datetime.now(dt.UTC).isoformat(timespec="seconds"),
        "version": __version__,
        "machine": machine(),
        "rows": [{**dataclasses.asdict(row), "ratios": row.ratios} for row in rows],
        "notes": notes,
    }
    (RESULTS / f"{name}.json").write_text(json.dumps(value, indent=1) + "\n")
    if name not in PUBLISHED:
        return
    latest = RESULTS / "latest.json"
    everything = json.loads(latest.read_text()) if latest.exists() else {}
    everything[name] = value
    latest.write_text(json.dumps(everything, indent=1, sort_keys=True) + "\n")
