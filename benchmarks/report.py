"""`python -m benchmarks.report`: writes results/latest.json into README.md and its chart."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from benchmarks.chart import chart
from benchmarks.table import ADDED_DISK, RESULTS, TORCH_JOURNEY, Row, markdown
from benchmarks.targets import missed

README = RESULTS.with_name("README.md")
CHART = RESULTS.parents[1] / "docs" / "images" / "peers.svg"
HEADING = "## Results\n"
COMMIT = re.compile(r"\b(?=\d*[a-f])[0-9a-f]{7}\b")
"""A baseline that is an earlier Wingbeat. It detects regressions, and is left off the page."""

Result = dict[str, Any]


class Headline(NamedTuple):
    benchmark: str
    what: str
    peer: str
    meaning: str


HEADLINES = (
    Headline("fanout", "fan-out of 100", "fork floor, 2 at a time", "Empty tasks in parallel, each in a new process"),
    Headline("steps", "chain of 40, isolated", "Temporal, tuned", "One step after another, each in a new process"),
    Headline("steps", "chain of 200, reusable", "Temporal, tuned", "One step after another, in a warm worker"),
    Headline("steps", "runs of one step, reusable", "Temporal, tuned", "Whole runs of one step, in warm workers"),
    Headline("ray_serve", "request to a running app", "Ray Serve with HAProxy", "A request to a trivial running app"),
    Headline("ray_serve", "request to an app at zero", "Ray Serve", "A request that wakes that app from zero"),
)


def rows_of(result: Result) -> list[Row]:
    """The rows for the page. One with a commit as its baseline keeps its own value, and a target with a unit."""
    rows: dict[object, Row] = {}
    for index, recorded in enumerate(result["rows"]):
        row = Row(**{key: cell for key, cell in recorded.items() if key != "ratios"})
        if COMMIT.match(row.peer):
            target = row.target if re.search(r"\d \w", row.target) else ""
            rows.setdefault((row.what, row.unit), Row(row.what, row.unit, row.ours, target=target))
        else:
            rows[index] = row
    return list(rows.values())


def host(result: Result) -> str:
    return "{cpus} cores of {cpu}, Python {python}, {day}".format(**result["machine"], day=result["at"][:10])


def _rounded(values: Sequence[float], unit: str) -> str:
    return f"{float(f'{median(values):.3g}'):,g} {unit}"


def journey(results: dict[str, Result]) -> str:
    """The time and added disk of each step, on the host and in sandboxes."""
    rows = {row.what: row for row in rows_of(results["journey"])}
    disks = (what.removeprefix("host: ") for what in rows if what.startswith("host: ") and what.endswith(ADDED_DISK))
    lines = ["| Step | On the host | With `--auth` and sandboxes | Added disk, on the host |", "|---|---|---|---|"]
    for step in (each.removesuffix(ADDED_DISK) for each in disks):
        cells = (rows[what] for what in (f"host: {step}", f"sandbox: {step}", f"host: {step}{ADDED_DISK}"))
        lines.append(f"| {step[0].upper()}{step[1:]} | {' | '.join(_rounded(x.ours, x.unit) for x in cells)} |")
    return "\n".join(["", *lines, "", f"Measured on {host(results['journey'])}.", "", ""])


def headlines(results: dict[str, Result]) -> str:
    lines = ["| Measure | Wingbeat | Baseline | Compared with | Method |", "|---|---|---|---|---|"]
    for name, what, peer, meaning in HEADLINES:
        row = next((row for row in rows_of(results[name]) if (row.what, row.peer) == (what, peer)), None)
        if row is None or not row.theirs:
            raise ValueError(f"{name} has no result for {what!r} beside {peer!r}; run: make bench-headlines")
        ours, theirs = (_rounded(values, row.unit) for values in (row.ours, row.theirs))
        misses = any(missed(name, each) for each in rows_of(results[name]) if each.what == what)
        method = f"[{name}](#{name})" + ", target missed" * misses
        lines.append(f"| {meaning} | **{ours}** | {theirs} | {peer} | {method} |")
    hosts = {each.benchmark: host(results[each.benchmark]) for each in HEADLINES}
    if len(set(hosts.values())) == 1:
        where = f"Medians, all on {hosts.popitem()[1]}."
    else:
        where = f"Medians, from different hosts or days: {'; '.join(f'`{k}` on {v}' for k, v in hosts.items())}."
    return "\n".join(["", *lines, "", where, "", ""])


def section(name: str, result: Result) -> str:
    rows = [replace(row, target=row.target + ", **missed**" * missed(name, row)) for row in rows_of(result)]
    arguments = "journey --torch --against none" if name == TORCH_JOURNEY else name
    method = f"`python -m benchmarks {arguments}` on {host(result)}."
    notes = "\n".join(f"- {note}" for note in result["notes"] if not COMMIT.search(note))
    return "\n\n".join(filter(None, (f"\n### {name}", method, markdown(rows), notes))) + "\n"


def render(results: dict[str, Result]) -> dict[Path, str]:
    """The content of each generated file."""
    methods = README.read_text().partition(HEADING)[0]
    for summary in (journey, headlines):
        start, end = f"<!-- {summary.__name__}: generated by `make docs` -->\n", f"<!-- end of {summary.__name__} -->\n"
        methods = methods.partition(start)[0] + start + summary(results) + end + methods.partition(end)[2]
    places = {name: methods.find(f"\n| [{name}](#{name})") for name in results}
    if unlisted := [name for name, place in places.items() if place < 0]:
        raise ValueError(f"{README} has no method for {', '.join(unlisted)}; add a row that starts with [NAME](#NAME)")
    tables = "".join(section(name, results[name]) for name in sorted(results, key=places.__getitem__))
    return {
        README: methods + HEADING + tables,
        CHART: chart(rows_of(results["peers"])),
    }


def main() -> int:
    try:
        files = render(json.loads((RESULTS / "latest.json").read_text()))
    except (OSError, ValueError) as error:
        print(error, file=sys.stderr)
        return 1
    for path, text in files.items():
        path.write_text(text)
    return 0


if __name__ == "__main__":
    sys.exit(main())
