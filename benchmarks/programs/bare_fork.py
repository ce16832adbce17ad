"""Prints the CPU seconds of one bare fork, parent and child together. `bare_fork.py N`, in a scratch folder."""

import os
import resource
import sys
from pathlib import Path

import flyte  # noqa: F401 (its memory is what makes the fork expensive)


def cpu_seconds() -> float:
    usages = (resource.getrusage(who) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)


def main(count: int) -> None:
    source = Path("input")
    source.write_bytes(bytes(32))
    before = cpu_seconds()
    for number in range(count):
        if (pid := os.fork()) == 0:
            Path(f"output-{number}").write_bytes(source.read_bytes())
            os._exit(0)
        assert os.waitpid(pid, 0)[1] == 0
    print((cpu_seconds() - before) / count)


if __name__ == "__main__":
    main(int(sys.argv[1]))
