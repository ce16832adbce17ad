"""`python -m benchmarks.report`: writes results/latest.json into the tables of README.md, and into its chart."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from typing import Any

from tests.compatibility.releases import COMMITS

from benchmarks.chart import chart
from benchmarks.table import ADDED_DISK, PUBLISHED, RESULTS, Row
from benchmarks.targets import missed
from wingbeat import __version__

README = RESULTS.with_name("README.md")
CHART = RESULTS.parents[1] / "docs" / "images" / "peers.svg"
COMMIT = re.compile(r"\b(?=\d*[a-f])[0-9a-f]{7,}\b")
"""A hash of any length."""
FOR_DEVELOPERS = re.compile(
    r"CPU, server process|CPU of the proxy|a server that answers at once|our own proxy|task processes"
)
"""Measures and baselines that only the command prints."""

Result = dict[str, Any]


def _recorded_rows(result: Result) -> list[Row]:
    return [Row(**{key: cell for key, cell in row.items() if key != "ratios"}) for row in result["rows"]]


def rows_of(result: Result) -> list[Row]:
    """The rows for the page. An earlier Wingbeat as a baseline only detects regressions, so such a row keeps just its
    own value."""
    rows: dict[object, Row] = {}
    for index, row in enumerate(_recorded_rows(result)):
        if row.peer.partition(" ")[0] in COMMITS or COMMIT.match(row.peer):
            rows.setdefault((row.what, row.unit), Row(row.what, row.unit, row.ours))
        elif not FOR_DEVELOPERS.search(f"{row.what} {row.peer}"):
            rows[index] = row
    return list(rows.values())


def host(result: Result) -> str:
    return "{cpus} cores of {cpu}, Python {python}".format(**result["machine"])


def _number(value: float) -> str:
    return f"{float(f'{value:.3g}'):,g}"


def _rounded(values: Sequence[float], unit: str = "") -> str:
    return f"{_number(median(values))} {unit}".strip().replace(" %", "%") if values else ""


def _table(lines: Sequence[Sequence[str]]) -> str:
    heads, *body = (f"| {' | '.join(cells)} |" for cells in lines)
    return "\n".join([heads, "|---" * len(lines[0]) + "|", *body])


def _capital(text: str) -> str:
    return text[0].upper() + text[1:]


def journey(rows: list[Row]) -> str:
    """The time and added disk of each step, on the host and in sandboxes."""
    by_name = {row.what: row for row in rows}
    disks = (what for what in by_name if what.startswith("host: ") and what.endswith(ADDED_DISK))
    lines = [["Step", "On the host", "With `--auth` and sandboxes", "Added disk, on the host"]]
    for step in (each.removeprefix("host: ").removesuffix(ADDED_DISK) for each in disks):
        cells = (by_name[what] for what in (f"host: {step}", f"sandbox: {step}", f"host: {step}{ADDED_DISK}"))
        lines.append([_capital(step), *(_rounded(row.ours, row.unit) for row in cells)])
    return _table(lines)


def comparison(rows: list[Row]) -> str:
    """A measure with several baselines is named once."""
    lines, previous = [["Measure", "Wingbeat", "Compared with", "Theirs", "Ratio"]], None
    for row in rows:
        ours = ["", ""] if (row.what, row.ours) == previous else [_capital(row.what), _rounded(row.ours, row.unit)]
        ratios, previous = row.ratios, (row.what, row.ours)
        extent = f" ({_number(min(ratios))}..{_number(max(ratios))})" if len(ratios) > 1 else ""
        lines.append([*ours, row.peer, _rounded(row.theirs), _rounded(ratios) + extent])
    return _table(lines if any(row.peer for row in rows) else [cells[:2] for cells in lines])


def section(name: str, result: Result) -> str:
    table = (journey if name == "journey" else comparison)(rows_of(result))
    source = f"Wingbeat {_series(result['version'])}" if "version" in result else "an earlier Wingbeat"
    notes = [f"{_capital(note)}." for note in result["notes"] if name != "journey" and not COMMIT.search(note)]
    return "\n".join(["", table, "", " ".join([f"{host(result)}; {source}, {result['at'][:10]}.", *notes]), "", ""])


def misses(results: dict[str, Result]) -> str:
    """Also of the rows that the other tables leave out."""
    lines = [["Benchmark", "Measure", "Wingbeat", "Ratio", "Compared with", "Target"]]
    for name in PUBLISHED:
        for row in _recorded_rows(results[name]):
            if missed(name, row):
                figures = _rounded(row.ours, row.unit), _rounded(row.ratios)
                lines.append([f"`{name}`", _capital(row.what), *figures, row.peer, f"`{row.target}`"])
    return f"\n{_table(lines)}\n\n"


def _series(version: str) -> str:
    return ".".join(version.split(".")[:2])


def check_release(results: dict[str, Result], version: str) -> None:
    """A release publishes only figures of its own series, from one host. Raises ValueError."""
    old = [name for name in PUBLISHED if _series(results[name].get("version", "")) != _series(version)]
    if old:
        raise ValueError(f"{', '.join(old)}: not measured with Wingbeat {_series(version)}; run: make bench-page")
    if len(hosts := {host(results[name]) for name in PUBLISHED}) > 1:
        raise ValueError(f"the results are from several hosts ({'; '.join(sorted(hosts))}); run: make bench-page")


def render(results: dict[str, Result], version: str = __version__) -> dict[Path, str]:
    """The content of each generated file."""
    if "dev" not in version:
        check_release(results, version)
    page = README.read_text()
    sections = {name: section(name, results[name]) for name in PUBLISHED} | {"misses": misses(results)}
    for name, text in sections.items():
        start, end = f"<!-- {name} -->\n", "<!-- end -->\n"
        before, found, rest = page.partition(start)
        if not found:
            raise ValueError(f"{README} has no place for {name}; add the lines {start.strip()} and {end.strip()}")
        page = before + start + text + end + rest.partition(end)[2]
    return {README: page, CHART: chart(rows_of(results["peers"]))}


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
