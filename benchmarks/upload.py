"""A client's upload of 150 MB on loopback, beside hashing and copying the same file.

The SDK's `upload_file`, which also sends code bundles and directories, is timed in a new client after one small upload.
It hashes the file, and the server hashes it again and makes it durable. The baseline computes one MD5 digest, copies
the file on the same disk and flushes the copy. Both start with a warm page cache, and each round has new content.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import psutil

from benchmarks.serving import Server, folder
from benchmarks.table import Row

UPLOADER = Path(__file__).with_name("programs") / "uploader.py"
BASELINE = "MD5, copy and fsync"
MEGABYTE = 1_000_000
CONTENTS: dict[str, Callable[[], bytes]] = {
    "random bytes": lambda: os.urandom(MEGABYTE),
    "CSV lines of 10 bytes": lambda: b"12,345,67\n" * (MEGABYTE // 10),
    "no line feeds": lambda: os.urandom(MEGABYTE).replace(b"\n", b" "),
}
"""Each makes a megabyte."""

Cost = tuple[float, float]
"""Seconds, and CPU seconds."""


def write(path: Path, content: Callable[[], bytes], megabytes: int) -> None:
    with path.open("wb") as file:
        file.write(os.urandom(8).hex().encode())  # The server would not store the same content again.
        for _ in range(megabytes):
            file.write(content())
        file.flush()
        os.fsync(file.fileno())


def hash_and_copy(server: Server, path: Path) -> Cost:
    copy = server.home / "copy"
    begin, cpu = time.monotonic(), time.process_time()
    with path.open("rb") as file:
        hashlib.file_digest(file, "md5")
    shutil.copyfile(path, copy)
    with copy.open("rb") as file:
        os.fsync(file.fileno())
    cost = time.monotonic() - begin, time.process_time() - cpu
    copy.unlink()
    return cost


def upload(server: Server, path: Path) -> Cost:
    processes = [psutil.Process(pid) for pid in server.processes()]

    def server_cpu() -> float:
        return sum(sum(process.cpu_times()[:2]) for process in processes)

    before = server_cpu()
    command = [sys.executable, str(UPLOADER), str(server.data / "flyte.yaml"), str(path)]
    printed = subprocess.run(command, env=server.env, cwd=server.home, check=True, stdout=subprocess.PIPE).stdout
    seconds, cpu = map(float, printed.split()[-2:])
    return seconds, cpu + server_cpu() - before


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    megabytes, rounds = (5, 1) if quick else (150, 5)
    rows = []
    for name, content in CONTENTS.items():
        seconds = Row(f"upload {megabytes} MB, {name}", "s", [], [], BASELINE, "<= 1.5")
        cpu = Row("its CPU time, client and server", "s", [], [], BASELINE)
        with folder() as home:
            with Server(home) as server:
                server.wait_zygote()
                for number in range(rounds):
                    write(home / "source", content, megabytes)
                    sides = ((upload, seconds.ours, cpu.ours), (hash_and_copy, seconds.theirs, cpu.theirs))
                    for side, times, cpu_times in sides[:: -1 if number % 2 else 1]:
                        took, used = side(server, home / "source")
                        times.append(took)
                        cpu_times.append(used)
            subprocess.run(["chmod", "-R", "u+w", home], check=True)
        rows += [seconds, cpu]
    return rows, []
