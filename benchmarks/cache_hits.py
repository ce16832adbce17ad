"""The rows of `folder` for cache hits. `python -m benchmarks.cache_hits` prints only these."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

from benchmarks.released import wheel_installation
from benchmarks.serving import BIN, PROGRAMS, folder
from benchmarks.table import Row

BASELINE = "0.3.0"
"""The last release whose cache hits check no files."""


def one_round(programs: Path, files: int) -> dict[str, float]:
    with folder() as home:
        command = [str(programs / "python"), "-I", str(PROGRAMS / "cache_hit.py"), str(home), str(files)]
        return dict(json.loads(subprocess.check_output(command).splitlines()[-1]))


def cache_hit_rows(*, quick: bool) -> list[Row]:
    files, rounds = (500, 1) if quick else (10_000, 5)
    ours: list[dict[str, float]] = []
    theirs: list[dict[str, float]] = []
    sides = (ours, BIN, files), (theirs, wheel_installation(BASELINE), 0)
    for number in range(rounds):
        for results, programs, count in sides[:: -1 if number % 2 else 1]:
            results.append(one_round(programs, count))
    plain, large, sizes, names = ([each[key] for each in ours] for key in ("plain", "folder", "sizes", "names"))
    what = f"cache hit of a Dir of {files} files"
    return [
        Row("cache hit of an int", "ms", plain, [each["plain"] for each in theirs], BASELINE, "<= 1"),
        Row(what, "ms", large, sizes, "a listing with sizes", "<= 1.5"),
        Row("the same", "ms", large, names, "a listing of names"),
    ]


if __name__ == "__main__":
    for row in cache_hit_rows(quick=False):
        print(" | ".join(row.cells()))
