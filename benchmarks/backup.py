"""`wingbeat backup` of a server whose storage has Parquet files of random numbers, beside `tar` with an fsync."""

from __future__ import annotations

import subprocess
import sys
import tempfile
import time
from pathlib import Path

import numpy as np
import pandas as pd

from benchmarks.table import Row

WINGBEAT = Path(sys.executable).with_name("wingbeat")
FILE_MEGABYTES = 40


def seconds(*command: str | Path) -> float:
    subprocess.run(["sync"], check=True)
    begin = time.perf_counter()
    subprocess.run(command, check=True, capture_output=True)
    return time.perf_counter() - begin


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    from tests.support.server import Server

    files, ours, theirs = 2 if quick else 25, [], []
    with tempfile.TemporaryDirectory() as folder:
        server, target = Server(Path(folder, "data"), Path(folder, "home")), Path(folder, "backup")
        server.up()
        server.stop(check=True)
        for number in range(files):
            values = np.random.default_rng(number).random((FILE_MEGABYTES * 12_500, 10))
            pd.DataFrame(values, columns=list("abcdefghij")).to_parquet(server.data / f"storage/{number}.parquet")
        for _ in range(1 if quick else 5):
            ours.append(seconds(WINGBEAT, "backup", target, "--data-dir", server.data))
            target.unlink()
            theirs.append(seconds("sh", "-c", 'tar -cf "$0" -C "$1" . && sync "$0"', target, server.data))
            target.unlink()
    return [Row(f"backup of {files * FILE_MEGABYTES} MB of Parquet", "s", ours, theirs, peer="tar", target="<= 2")], []
