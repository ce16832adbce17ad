"""Finds the processes of tasks from outside."""

import contextlib
import re
from pathlib import Path


def host_pid(pid, namespace):
    """The pid here of the process that has `pid` in the PID namespace with this inode number."""
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            own = re.search(r"NSpid:.*\t(\d+)\n", (process / "status").read_text())[1]
            if (int(own), (process / "ns" / "pid").stat().st_ino) == (pid, namespace):
                return int(process.name)
    raise ProcessLookupError(pid)
