"""Stands in for `srun`, and appends the CPU seconds of importing the SDK and of the step's command to `cpu-seconds`."""

import os
import sys
from pathlib import Path

from peers import IMPORT


def cpu_seconds(*command: str) -> float:
    _, status, usage = os.wait4(os.posix_spawn(command[0], command, os.environ), 0)
    if status:
        sys.exit(f"{command} ended with wait status {status}")
    return usage.ru_utime + usage.ru_stime


if __name__ == "__main__":
    words = sys.argv[1:]
    if words[0] == "srun":
        at = words.index("-I") - 1
        os.execv("/usr/bin/srun", [*words[:at], sys.executable, __file__, *words[at:]])
    seconds = cpu_seconds(sys.executable, "-c", IMPORT), cpu_seconds(*words)
    with Path(__file__).with_name("cpu-seconds").open("a") as file:
        print(*seconds, file=file)
