"""Shells that stand between a launch and its command. SIGTERM ends such a shell without reaching the command."""

from __future__ import annotations

import contextlib
import signal
from pathlib import Path

from wingbeat.machine.system import host
from wingbeat.machine.system.processes import Process

MAIN_COMMAND = ": main-command;"
"""A no-op at the start of a shell command. It marks a shell that runs the launch's command below a wrapper."""
_SHELLS = {"sh", "ash", "bash", "dash", "ksh", "zsh"}


def wrapping_shells(tree: list[Process], first: list[Process]) -> list[Process]:
    """The shells without a SIGTERM handler that are among `first` or marked, or are started by such a shell."""
    shells = []
    todo = [process for process in tree if process in first or _is_marked(process)]
    while todo:
        process = todo.pop()
        if process not in shells and _is_plain_shell(process):
            shells.append(process)
            todo += [child for child in tree if child.parent == process.pid]
    return shells


def main_in_sandbox(tree: list[Process]) -> list[Process]:
    """The process that a sandbox's init has started, if there is one."""
    pids = {process.pid for process in tree}
    inits = {x.pid for x in tree if x.parent not in pids and _status(x).get("Name") == host.SANDBOX_INIT}
    return [
        process for process in tree if process.parent in inits and _status(process).get("NSpid", "").endswith("\t2")
    ]


def is_stopped(process: Process) -> bool:
    return _status(process).get("State", "T")[0] in "TtZ"


def _is_marked(process: Process) -> bool:
    return _read(process, "cmdline").startswith(f"/bin/sh\0-c\0{MAIN_COMMAND}")


def _is_plain_shell(process: Process) -> bool:
    if Path(_read(process, "cmdline").partition("\0")[0]).name not in _SHELLS:
        return False
    status = _status(process)
    return not any(int(status.get(mask, "0"), 16) >> (signal.SIGTERM - 1) & 1 for mask in ("SigCgt", "SigIgn"))


def _status(process: Process) -> dict[str, str]:
    return dict(line.partition(":\t")[::2] for line in _read(process, "status").split("\n"))


def _read(process: Process, name: str) -> str:
    """Empty if the process is gone, or there is no /proc."""
    with contextlib.suppress(OSError):
        return Path(f"/proc/{process.pid}/{name}").read_text(errors="replace")
    return ""
