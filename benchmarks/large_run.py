"""One run of 250,000 reusable actions in nested fan-outs, to its end, beside runs of 2,500.

It has 500 reusable parents with 499 children each, ten parents at a time. It runs once, between runs of 5 such
parents, and needs about 9 GiB of disk and 1.8 million inodes.
"""

from __future__ import annotations

import time

from benchmarks.processes import cpu_seconds, peak
from benchmarks.serving import Server, folder
from benchmarks.steps import deploy, run
from benchmarks.table import Row

BRANCHES_AT_ONCE = 10
"""The SDK keeps every pending call in the parent's memory."""


def one_run(width: int, size: int) -> tuple[float, float, float]:
    """On a new server: actions a second, its peak memory in MiB, and its CPU milliseconds per action."""
    with folder() as home, Server(home) as server:
        deploy(server, "nested.py")
        run(server, "nested.root", width=2, size=10, at_once=BRANCHES_AT_ONCE)
        begin, before = time.monotonic(), cpu_seconds(server.pid)
        run(server, "nested.root", width=width, size=size, at_once=BRANCHES_AT_ONCE)
        seconds, cpu = time.monotonic() - begin, cpu_seconds(server.pid) - before
        return width * size / seconds, peak(server.pid) / 2**20, cpu / (width * size) * 1000


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    """The large run is made once, between the small ones."""
    width, narrow, size, rounds = (25, 5, 100, 1) if quick else (500, 5, 500, 5)
    small = [one_run(narrow, size) for _ in range(rounds - rounds // 2)]
    large = one_run(width, size)
    small += [one_run(narrow, size) for _ in range(rounds // 2)]
    measures = [
        (f"one run of {width * size:,} actions", "actions/s", ">= 0.8"),
        ("  peak memory of the server", "MiB", "< 1024 MiB"),
        ("  CPU, server process", "ms/action", ""),
    ]
    return [
        Row(what, unit, [large[index]], [each[index] for each in small], f"a run of {narrow * size:,}", target)
        for index, (what, unit, target) in enumerate(measures)
    ], []
