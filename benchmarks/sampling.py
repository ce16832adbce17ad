"""What one sample of a task's usage costs, with and without 1,000 other processes on the host.

The task is a shell with four children. The process that samples it is its parent, as on a Slurm node, and the other
processes are no descendants of that one. Polling a memory limit reads the same table.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor

from benchmarks.table import Row
from wingbeat.machine.system import usage
from wingbeat.machine.system.processes import Root, start_time

SAMPLES = 100


@contextlib.contextmanager
def _sleepers(count: int) -> Iterator[int]:
    """Yields the pid of their shell."""
    script = "sleep 600 & " * count + "trap '' TERM; echo; wait"
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE, start_new_session=True) as shell:
        assert shell.stdout is not None
        try:
            shell.stdout.readline()
            yield shell.pid
        finally:
            os.killpg(shell.pid, signal.SIGTERM)


def _sample_ms() -> float:
    with _sleepers(4) as pid:
        root = Root(token="task", pid=pid, start=start_time(pid) or 0)
        begin = time.process_time()
        for _ in range(SAMPLES):
            if not usage.measure("benchmark", [root]):
                raise RuntimeError("the task was not found")
        return (time.process_time() - begin) * 1000 / SAMPLES


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    others, rounds = (100, 1) if quick else (1000, 5)
    alone, crowded = [], []
    with ProcessPoolExecutor(1) as sampler:
        for _ in range(rounds):
            alone.append(sampler.submit(_sample_ms).result())
            with _sleepers(others):
                crowded.append(sampler.submit(_sample_ms).result())
    return [Row(f"a usage sample beside {others:,} processes", "ms of CPU", crowded, alone, "without", "<= 1.5")], []
