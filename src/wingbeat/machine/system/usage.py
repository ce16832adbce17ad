"""What the process tree of a running launch uses."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from typing import NamedTuple

import psutil

from wingbeat.machine.system import host
from wingbeat.machine.system.processes import ProcessTable, Root


class TreeUsage(NamedTuple):
    cpu_seconds: float
    """Since its start, including the children that it has waited for."""
    memory: int


def measure(marker: str, roots: Iterable[Root]) -> dict[str, TreeUsage]:
    """By token, for the launches that still have a process."""
    roots = list(roots)
    table = ProcessTable.read_launches(marker, roots)
    trees = {root.token: [process.pid for process in table.tree(root)] for root in roots}
    return {token: TreeUsage(sum(map(_cpu_seconds, pids)), _memory(pids)) for token, pids in trees.items() if pids}


def _cpu_seconds(pid: int) -> float:
    with contextlib.suppress(psutil.Error):
        times = psutil.Process(pid).cpu_times()
        return times.user + times.system + times.children_user + times.children_system
    return 0.0


def _memory(pids: list[int]) -> int:
    """Forked workers share pages, which must count once. That is slow, and needless if one process dominates."""
    resident, in_tmpfs = [host.resident_memory(pid) for pid in pids], host.tmpfs_memory(pids)
    if sum(resident) + in_tmpfs <= 1.1 * max(resident):
        return sum(resident)
    return max(*resident, host.tree_memory(pids, in_tmpfs))
