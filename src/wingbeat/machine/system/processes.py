"""The processes of this computer, read in one pass: who descends from which launch."""

from __future__ import annotations

import contextlib
import functools
import os
import signal
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator

import msgspec

from wingbeat.machine.system import host

TOKEN_VARIABLE = "WINGBEAT_TOKEN"
DATA_VARIABLE = "WINGBEAT_DATA"
NO_TOKEN = "#"
"""What a zygote has in place of a token, and so each of its children in its first moment."""


class Process(msgspec.Struct, frozen=True):
    pid: int
    parent: int
    session: int
    start: int
    """Clock ticks since boot; pid and start name a process for good."""
    zombie: bool
    token: str = ""
    """The launch whose marker it carries in its environment, of this data folder only."""


class Root(msgspec.Struct, frozen=True, kw_only=True):
    """Where the tree of a launch hangs: its token, its first process if that is known, its control group."""

    token: str
    pid: int = 0
    start: int = 0
    cgroup: str = ""


@functools.cache
def boot_id() -> str:
    """Changes with every start of the computer."""
    return host.boot_id()


def start_time(pid: int) -> int | None:
    """Clock ticks from boot to the start of `pid`; None when there is none."""
    process = _read_stat(pid)
    return process.start if process else None


def is_alive(pid: int, start: int) -> bool:
    """Is this very process there, and not a zombie nor another that was given its number?"""
    process = _read_stat(pid) if pid > 0 else None
    return process is not None and process.start == start and not process.zombie


def _read_stat(pid: int) -> Process | None:
    stat = host.stat(pid)
    return Process(pid, *stat) if stat else None


def _read_token(pid: int, marker: bytes) -> str:
    """The token in a process's environment, if it is of the data folder with this marker."""
    block = host.environ(pid)
    if marker not in block:
        return ""
    variables = block.split(b"\0")
    if marker not in variables:
        return ""
    prefix = TOKEN_VARIABLE.encode() + b"="
    for variable in variables:
        if variable.startswith(prefix):
            return variable[len(prefix) :].decode(errors="replace")
    return ""


def _read_process(pid: int, marker: str) -> Process | None:
    """With its token. None if it is gone, or a kernel thread."""
    process = _read_stat(pid)
    if process is None or process.parent == 2 or process.pid == 2:
        return None
    token = "" if process.zombie else _read_token(pid, f"{DATA_VARIABLE}={marker}".encode())
    return msgspec.structs.replace(process, token=token) if token else process


def _is_supervisor(pid: int, marker: str) -> bool:
    """Whether the parent of a launch is still what started it: a zygote, or on a Slurm node this process."""
    process = _read_process(pid, marker)
    return pid == os.getpid() or (process is not None and process.token.startswith(NO_TOKEN))


class ProcessTable:
    """One scan of processes. It may miss a process that starts meanwhile."""

    def __init__(self, processes: Iterable[Process]) -> None:
        self.by_pid = {process.pid: process for process in processes}
        self._children: dict[int, list[Process]] = defaultdict(list)
        self._sessions: dict[int, list[Process]] = defaultdict(list)
        self._tokens: dict[str, list[Process]] = defaultdict(list)
        for process in self.by_pid.values():
            self._children[process.parent].append(process)
            self._sessions[process.session].append(process)
            if process.token:
                self._tokens[process.token].append(process)

    @classmethod
    def read(cls, marker: str) -> ProcessTable:
        """Look at all processes; `marker` is the id of the data folder."""
        return cls(filter(None, (_read_process(pid, marker) for pid in host.pids())))

    @classmethod
    def read_launches(cls, marker: str, roots: Collection[Root]) -> ProcessTable:
        """Enough for the trees of these launches, at a cost that does not depend on the host's other processes.

        A launch's supervisor is a subreaper, so orphans and daemons remain its descendants. If one has died, or a
        root has no pid, all processes are read. A launch whose first process has exited may be left out, so use `read`
        to kill."""
        if not host.lists_children() or not all(root.pid for root in roots):
            return cls.read(marker)
        firsts = [first for root in roots if (first := _read_stat(root.pid)) and first.start == root.start]
        supervisors = {first.parent for first in firsts}
        if not all(_is_supervisor(pid, marker) for pid in supervisors):
            return cls.read(marker)
        pending = [*supervisors, *(root.pid for root in roots)]
        pending += [pid for root in roots if root.cgroup for pid in cgroup_members(root.cgroup)]
        found: dict[int, Process] = {}
        while pending:
            pid = pending.pop()
            if pid not in found and (process := _read_process(pid, marker)):
                found[pid] = process
                pending += host.children(pid)
        return cls(found.values())

    def tokens(self) -> set[str]:
        """Every launch of this data folder that something carries the marker of."""
        return set(self._tokens)

    def tree(self, root: Root) -> list[Process]:
        """All living processes of a launch: its session, its control group, what carries its marker, and whatever
        descends from any of these, however it forked away."""
        seeds = list(self._tokens.get(root.token, ()))
        if root.pid:
            first = self.by_pid.get(root.pid)
            if first is not None and first.start == root.start:
                seeds.append(first)
            # A number stays taken while it names a session. So if another process has it now, the session is gone.
            if first is None or first.start == root.start:
                seeds += self._sessions.get(root.pid, ())
        if root.cgroup:
            seeds += [self.by_pid[pid] for pid in cgroup_members(root.cgroup) if pid in self.by_pid]
        seen: dict[int, Process] = {}
        while seeds:
            process = seeds.pop()
            if process.pid in seen or process.pid == os.getpid():
                continue
            if process.token not in ("", root.token) and not process.token.startswith(NO_TOKEN):
                continue  # another launch's, adopted by something of ours
            seen[process.pid] = process
            seeds += self._children.get(process.pid, ())
        return [process for process in seen.values() if not process.zombie]


def cgroup_members(folder: str) -> list[int]:
    """The processes in a control group; empty when it is gone."""
    try:
        with open(f"{folder}/cgroup.procs") as file:
            return [int(line) for line in file if line.strip().isdigit()]
    except OSError:
        return []


@contextlib.contextmanager
def pidfd(pid: int) -> Iterator[int | None]:
    """A pidfd of the process, or None: the process is gone, the kernel is older than 5.3, a seccomp profile forbids
    the call, or Python was built without it (conda's is)."""
    handle = None
    if hasattr(os, "pidfd_open") and hasattr(signal, "pidfd_send_signal"):
        with contextlib.suppress(OSError):
            handle = os.pidfd_open(pid)
    try:
        yield handle
    finally:
        if handle is not None:
            os.close(handle)


def signal_process(pid: int, start: int, number: signal.Signals) -> bool:
    """Signal the process with this pid and start time. False when it is gone. Raises PermissionError.

    Without a pidfd, the pid could be reused in the moment between the check and the signal."""
    with pidfd(pid) as handle:
        if start_time(pid) != start:
            return False
        try:
            if handle is None:
                os.kill(pid, number)
            else:
                signal.pidfd_send_signal(handle, number)
        except ProcessLookupError:
            return False
    return True


def send(process: Process, number: signal.Signals) -> bool:
    """Signal exactly this process, never another that was given its number. False when it is gone."""
    try:
        return signal_process(process.pid, process.start, number)
    except PermissionError:
        return False


def memory(processes: Iterable[Process], enough: int) -> int:
    """Bytes of anonymous and shared memory that a tree uses, with its own tmpfs mounts. Reading those is slow, so an
    upper bound from the resident sizes is returned where that is below `enough`."""
    pids = [process.pid for process in processes]
    in_tmpfs = host.tmpfs_memory(pids)
    at_most = sum(map(host.resident_memory, pids)) + in_tmpfs
    return at_most if at_most < enough else host.tree_memory(pids, in_tmpfs)
