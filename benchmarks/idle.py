"""What a server costs that does nothing: memory, as the proportional share of all of its processes, and CPU.

The method is in README.md.
"""

from __future__ import annotations

from benchmarks.processes import at_rest
from benchmarks.serving import Server, folder
from benchmarks.table import Row


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    rounds, seconds = (1, 3.0) if quick else (3, 10.0)
    memory, cpu, base, without = [], [], [], []
    for _ in range(rounds):
        with folder() as home, Server(home) as server:
            server.wait_zygote()
            total, share = at_rest(server.pid, seconds, after=2)
            memory.append(total)
            cpu.append(share)
        # The same without the zygote: its Python cannot fork, and a spawning supervisor imports nothing.
        with folder() as home, Server(home, "--mode", "spawn") as server:
            total, share = at_rest(server.pid, seconds, after=4)
            base.append(total)
            without.append(share)
    return [
        Row("memory, no preloaded SDK", "MiB", base, [], "", "<= 135"),
        Row("memory, one fork server", "MiB", memory, [], "", "<= 200"),
        Row("CPU, no preloaded SDK", "% of a core", without, [], "", "< 1"),
        Row("CPU, one fork server", "% of a core", cpu, [], "", "< 1"),
    ], []
