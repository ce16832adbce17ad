"""Runs a command, and writes the CPU seconds of all of its descendants to a file: `cpu.py FILE COMMAND...`.

The kernel adds a process's time to the parent that waits for it. Tests kill servers and start daemons, whose time would
go to init, so this process is a subreaper: it adopts those orphans and waits for them.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import resource
import signal
import sys
from collections.abc import Sequence
from pathlib import Path

_PR_SET_CHILD_SUBREAPER = 36


def main(report: Path, command: Sequence[str]) -> int:
    """Returns the command's exit code. Descendants that outlive the command are neither awaited nor counted."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    child = os.posix_spawnp(command[0], command, os.environ, setsigdef=(signal.SIGPIPE, signal.SIGXFSZ))
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # The terminal sends it to the command too.
    signal.signal(signal.SIGTERM, lambda number, _: os.kill(child, number))
    ended = status = 0
    while ended != child:
        ended, status = os.wait()
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    report.write_text(f"{usage.ru_utime + usage.ru_stime:.2f}\n")
    code = os.waitstatus_to_exitcode(status)
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), sys.argv[2:]))
