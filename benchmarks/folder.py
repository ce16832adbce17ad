"""The storage folder in a task, the fan-out rate and cache hits, beside the released version.

`from_local` and `download` are timed with a warm page cache. Of a cache hit, only the catalog's part is timed,
without a server.
"""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

from benchmarks.cache_hits import cache_hit_rows
from benchmarks.fanout import fan_out
from benchmarks.released import RELEASED, installation
from benchmarks.serving import BIN, Server, folder
from benchmarks.table import Row


def one_round(programs: Path, source: Path, mebibytes: int, files: int, tasks: int) -> list[float]:
    with folder() as home:
        with Server(home, programs=programs) as server:
            fan_out(server, 4)
            rate = tasks / fan_out(server, tasks)["seconds"]
            path = home / "result.json"
            server.flyte_run("transfer", "stored", "transfer", "--source", str(source), "--path", str(path))
            if server.wait_end("transfer", sign=path) != "SUCCEEDED":
                raise RuntimeError((home / "server.log").read_text()[-3000:])
        result = json.loads(path.read_text())
        subprocess.run(["chmod", "-R", "u+w", home], check=True)
    speeds = [size / took for size, took in zip((mebibytes, mebibytes, files, files), result["seconds"], strict=True)]
    return [*speeds, result["growth"], rate]


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    mebibytes, files, tasks, rounds = (64, 500, 20, 1) if quick else (1024, 5000, 200, 5)
    with folder() as source:
        with (source / "large").open("wb") as large:
            for _ in range(mebibytes):
                large.write(os.urandom(1 << 20))
        for number in range(files):
            (source / f"small/{number % 10}").mkdir(parents=True, exist_ok=True)
            (source / f"small/{number % 10}/{number}").write_bytes(os.urandom(1024))
        ours: list[list[float]] = []
        theirs: list[list[float]] = []
        for number in range(rounds):
            for results, programs in ((ours, BIN), (theirs, installation()))[:: -1 if number % 2 else 1]:
                results.append(one_round(programs, source, mebibytes, files, tasks))
    measures = [
        (f"store a file of {mebibytes} MiB", "MiB/s", ">= 0.8"),
        ("download it", "MiB/s", ">= 0.8"),
        (f"store a Dir of {files} files of 1 KiB", "files/s", ">= 0.8"),
        ("download it", "files/s", ">= 0.8"),
        ("growth of the task's peak memory", "MiB", "< 16 MiB"),
        (f"fan-out of {tasks}", "tasks/s", ">= 1"),
    ]
    rows = [
        Row(what, unit, [each[at] for each in ours], [each[at] for each in theirs], RELEASED, target)
        for at, (what, unit, target) in enumerate(measures)
    ]
    return [*rows, *cache_hit_rows(quick=quick)], []
