"""The operating system: Linux interfaces, each with a portable fallback.

On Linux this reads /proc and needs the standard library only, because zygotes import it in task environments
(Python 3.10 syntax). Elsewhere it uses psutil, tasks run in spawn mode, and the server's interpreter runs the zygote.
Features without a fallback (cgroups, mount namespaces, port redirection) check `LINUX`.
"""

from __future__ import annotations

import contextlib
import ctypes
import functools
import os
import re
import resource
import signal
import socket
import struct
import sys
import time
from collections.abc import Iterable, Iterator
from typing import NamedTuple


def _proc(path: str) -> bytes:
    """A file below /proc; empty if it cannot be read."""
    try:
        with open(f"/proc/{path}", "rb") as file:
            return file.read()
    except OSError:
        return b""


ALL_SIGNALS = tuple(map(int, signal.valid_signals()))
LINUX = sys.platform == "linux" and bool(_proc("self/stat"))
if not LINUX:
    import psutil

UTF8_LOCALE = "en_US.UTF-8" if sys.platform == "darwin" else "C.UTF-8"
MAX_RSS_UNIT = 1 if sys.platform == "darwin" else 1024
MAX_SOCKET_PATH = 107 if LINUX else 103
SANDBOX_INIT = "wingbeat-init"
"""The name of process 1 in a sandbox."""
_MOUNT_TABLE_SECONDS = 5
"""How long a mount table is cached. That of a sandbox can have thousands of rows."""


class Stat(NamedTuple):
    parent: int
    session: int
    start: int
    """Start time in hundredths of a second. With the pid, it identifies a process."""
    zombie: bool


def boot_id() -> str:
    return _proc("sys/kernel/random/boot_id").decode().strip() if LINUX else str(int(psutil.boot_time()))


def pids() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit()] if LINUX else psutil.pids()


def lists_children() -> bool:
    """Whether `children` works here. It needs Linux with CONFIG_PROC_CHILDREN."""
    return LINUX and os.path.exists("/proc/thread-self/children")


def children(pid: int) -> list[int]:
    """Those of all its threads; empty if there is no such process."""
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except OSError:
        return []
    return [int(child) for thread in threads for child in _proc(f"{pid}/task/{thread}/children").split()]


def stat(pid: int) -> Stat | None:
    """None if there is no such process."""
    if LINUX:
        fields = _proc(f"{pid}/stat").rpartition(b")")[2].split()
        if len(fields) < 20:
            return None
        return Stat(int(fields[1]), int(fields[3]), int(fields[19]), fields[0] in (b"Z", b"X"))
    try:
        process = psutil.Process(pid)
        zombie = process.status() == psutil.STATUS_ZOMBIE
        return Stat(process.ppid(), 0 if zombie else os.getsid(pid), round(process.create_time() * 100), zombie)
    except (psutil.Error, OSError, ValueError):
        return None


def environ(pid: int) -> bytes:
    """The initial environment of a process, separated by NUL; empty if it cannot be read."""
    if LINUX:
        return _proc(f"{pid}/environ")
    try:
        return b"\0".join(os.fsencode(f"{name}={value}") for name, value in psutil.Process(pid).environ().items())
    except (psutil.Error, OSError):
        return b""


def thread_count(pid: int) -> int:
    """0 if there is no such process."""
    with contextlib.suppress(OSError if LINUX else psutil.Error):
        return len(os.listdir(f"/proc/{pid}/task")) if LINUX else psutil.Process(pid).num_threads()
    return 0


def resident_memory(pid: int) -> int:
    """Bytes. Cheap to read, and never less than `used_memory`."""
    with contextlib.suppress(IndexError if LINUX else psutil.Error):
        if LINUX:
            return int(_proc(f"{pid}/statm").split()[1]) * resource.getpagesize()
        return int(psutil.Process(pid).memory_info().rss)
    return 0


def used_memory(pid: int) -> int:
    """Bytes that the kernel cannot drop: the process's share of anonymous and shared memory, without mapped files."""
    return sum(_anonymous_and_shared(pid))


def tree_memory(processes: Iterable[int], in_tmpfs: int) -> int:
    """`used_memory` of the processes together with their `tmpfs_memory`. A mapped file of a tmpfs is also shared
    memory, so only the larger of the two counts."""
    sizes = [_anonymous_and_shared(pid) for pid in processes]
    return sum(anonymous for anonymous, _ in sizes) + max(sum(shared for _, shared in sizes), in_tmpfs)


def _anonymous_and_shared(pid: int) -> tuple[int, int]:
    if not LINUX:
        with contextlib.suppress(psutil.Error):
            return int(psutil.Process(pid).memory_full_info().uss), 0
        return resident_memory(pid), 0
    # Kernels before 5.3 have no Pss_Anon.
    for name, fields in (("smaps_rollup", (b"Pss_Anon:", b"Pss_Shmem:")), ("status", (b"RssAnon:", b"RssShmem:"))):
        if sizes := [int(line.split()[1]) for line in _proc(f"{pid}/{name}").splitlines() if line.startswith(fields)]:
            return sizes[0] * 1024, sum(sizes[1:]) * 1024
    return 0, 0


def tmpfs_memory(processes: Iterable[int]) -> int:
    """Bytes in every tmpfs that these processes have mounted and this one has not, such as a sandbox's /dev/shm."""
    if not LINUX:
        return 0
    namespaces: dict[str, int] = {}
    for pid in (os.getpid(), *sorted(processes)):
        with contextlib.suppress(OSError):
            namespaces.setdefault(os.readlink(f"/proc/{pid}/ns/mnt"), pid)
    period, used = int(time.monotonic() / _MOUNT_TABLE_SECONDS), {}
    for namespace, pid in namespaces.items():
        for device, path in _private_tmpfs(pid, namespace, period) if pid != os.getpid() else ():
            with contextlib.suppress(OSError):
                if os.stat(path).st_dev == device:  # Otherwise another mount covers it.
                    size = os.statvfs(path)
                    used[device] = (size.f_blocks - size.f_bfree) * size.f_frsize
    return sum(used.values())


@functools.lru_cache(maxsize=4096)
def _private_tmpfs(pid: int, namespace: str, period: int) -> list[tuple[int, bytes]]:
    """Devices and paths. `namespace` and `period` are cache keys."""
    # Rootless Podman's client sees the /dev/shm of all containers, whose source is `shm`.
    rows = [line.split() for line in _proc(f"{pid}/mountinfo").splitlines() if b" - tmpfs tmpfs " in line]
    ours = {line.split()[2] for line in _proc("self/mountinfo").splitlines()}
    return [
        (
            os.makedev(*map(int, row[2].split(b":"))),
            b"/proc/%d/root" % pid + re.sub(rb"\\([0-7]{3})", lambda escape: bytes([int(escape[1], 8)]), row[4]),
        )
        for row in rows
        if row[2] not in ours
    ]


def _tcp_table(process: int | str = "self") -> Iterator[tuple[int, int, bytes, str]]:
    """Local port, remote port, state and /proc link target of every TCP socket in a process's network namespace."""
    for name in ("net/tcp", "net/tcp6"):
        for row in map(bytes.split, _proc(f"{process}/{name}").splitlines()[1:]):
            yield int(row[1][-4:], 16), int(row[2][-4:], 16), row[3], f"socket:[{row[9].decode()}]"


def _tcp_sockets(processes: Iterable[int]) -> Iterator[tuple[int, int, str]]:
    """Local port, remote port and state. Per process, because macOS shows the whole table to root only."""
    for pid in processes:
        with contextlib.suppress(psutil.Error):
            for each in psutil.Process(pid).net_connections("tcp"):
                yield each.laddr.port if each.laddr else 0, each.raddr.port if each.raddr else 0, each.status


def listening_ports(processes: Iterable[int]) -> list[int]:
    if not LINUX:
        return sorted({port for port, _, state in _tcp_sockets(processes) if state == "LISTEN"})
    networks: dict[str, tuple[int, set[str]]] = {}
    for pid in processes:
        with contextlib.suppress(OSError):
            _, held = networks.setdefault(os.readlink(f"/proc/{pid}/ns/net"), (pid, set()))
            for name in os.listdir(f"/proc/{pid}/fd"):
                with contextlib.suppress(OSError):
                    held.add(os.readlink(f"/proc/{pid}/fd/{name}"))
    rows = ((row, held) for pid, held in networks.values() for row in _tcp_table(pid))
    return sorted({port for (port, _, state, link), held in rows if state == b"0A" and link in held})


def connections_to(port: int) -> int:
    """Established and pending connections from this machine to a port."""
    return len(client_ports_to(port))


def client_ports_to(port: int) -> list[int]:
    """The local port of each of those connections."""
    if LINUX:
        return [local for local, remote, state, _ in _tcp_table() if remote == port and state in (b"01", b"02")]
    sockets = _tcp_sockets(pids())
    return [local for local, remote, state in sockets if remote == port and state in ("ESTABLISHED", "SYN_SENT")]


def connections_to_host(address: str, port: int) -> int:
    """As `connections_to`, for the port of one IP address. Linux only."""
    return len(client_ports_to_host(address, port))


def client_ports_to_host(address: str, port: int) -> list[int]:
    """The local port of each of those connections."""
    version_6 = ":" in address
    packed = socket.inet_pton(socket.AF_INET6 if version_6 else socket.AF_INET, address)
    remote = b"".join(b"%08X" % word for (word,) in struct.iter_unpack("I", packed)) + b":%04X" % port
    rows = map(bytes.split, _proc("self/net/tcp6" if version_6 else "self/net/tcp").splitlines()[1:])
    return [int(row[1][-4:], 16) for row in rows if row[2] == remote and row[3] in (b"01", b"02")]


def peer(connection: socket.socket) -> tuple[int | None, int]:
    """Pid and uid at the other end of a Unix socket. The fallback relies on the socket's folder being private."""
    if not LINUX:
        return None, os.getuid()
    pid, uid, _ = struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    return pid, uid


def raise_open_files_limit(pid: int) -> None:
    """Raise a process's soft limit to our hard limit. Without prlimit it keeps the limit that it inherited."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hasattr(resource, "prlimit"):
        with contextlib.suppress(OSError, ValueError):
            resource.prlimit(pid, resource.RLIMIT_NOFILE, (hard, hard))


def open_descriptors() -> list[int]:
    """Includes the one used for the listing, which is closed by now."""
    return [int(name) for name in os.listdir("/proc/self/fd" if LINUX else "/dev/fd")]


def mapped_files() -> set[str]:
    """Paths of the shared libraries and other files mapped into this process. Linux only."""
    return {os.fsdecode(line[line.index(b"/") :]) for line in _proc("self/maps").splitlines() if b"/" in line}


def collapse_heap() -> None:
    """Move the fully used parts of this process's heap into huge pages, which makes fork and exit cheaper. Has no
    effect before Linux 6.1, or where the administrator has turned transparent huge pages off."""
    huge, madv_collapse, libc = 2 << 20, 25, ctypes.CDLL(None)
    with contextlib.suppress(OSError), open("/sys/kernel/mm/transparent_hugepage/enabled") as setting:
        if "[never]" in setting.read():
            return
        resident = ctypes.create_string_buffer(huge // resource.getpagesize())
        for row in map(bytes.split, _proc("self/maps").splitlines()):
            if row[1] == b"rw-p" and row[5:] in ([], [b"[heap]"]):
                start, end = (int(each, 16) for each in row[0].split(b"-"))
                for address in range(-(-start // huge) * huge, end - huge + 1, huge):
                    block = (ctypes.c_void_p(address), ctypes.c_size_t(huge))
                    if libc.mincore(*block, resident) == 0 and resident.raw.count(0) < len(resident) // 8:
                        libc.madvise(*block, madv_collapse)


def block_signals(numbers: Iterable[int]) -> set[int]:
    """Sets the signal mask and returns the old one. The `signal` module takes a millisecond to make enums of it."""
    return set(sys.modules["_signal"].pthread_sigmask(signal.SIG_SETMASK, numbers))


def die_with_parent() -> None:
    """Linux only."""
    pr_set_pdeathsig = 1
    ctypes.CDLL(None).prctl(pr_set_pdeathsig, int(signal.SIGKILL), 0, 0, 0)


def become_subreaper() -> None:
    """Have orphaned descendants reparented to this process, so that they can be found and reaped."""
    if LINUX:
        ctypes.CDLL(None).prctl(36, 1, 0, 0, 0)


def adopted_children() -> list[int] | None:
    """The children of a single-threaded subreaper; None where they cannot all be known."""
    with contextlib.suppress(OSError), open(f"/proc/self/task/{os.getpid()}/children") as file:
        return [int(pid) for pid in file.read().split()]
    return None


def set_process_name(name: str) -> None:
    with contextlib.suppress(OSError), open("/proc/self/comm", "w") as file:
        file.write(name)


def prefer_for_oom_kill() -> None:
    """When the machine runs out of memory, this process should be killed before the server."""
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "w") as file:
        file.write("500")


def machine_is_busy() -> bool:
    """Whether other threads are running on half of the CPUs, which are usually two to a core."""
    try:
        running = int(_proc("loadavg").split()[3].partition(b"/")[0])
    except (ValueError, IndexError):
        return False
    return 2 * (running - 1) >= (os.cpu_count() or 1)
