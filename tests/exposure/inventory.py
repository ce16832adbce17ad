"""Lists what an installation has. `contained` in .ci/functions.sh makes sure that nothing else is found."""

import contextlib
import os
import socket
import struct
import subprocess
from pathlib import Path

import psutil

OTHER_ADDRESS = "192.0.2.1"
"""The machine's address on its network."""
NETWORK = f"""
ip link add outside type veth peer name eth0 netns $0 && ip address add {OTHER_ADDRESS}/24 dev outside noprefixroute
ip link set outside up && ip route add 192.0.2.0/24 dev outside table 7 && ip rule add table 7
nsenter --net=/proc/$0/ns/net sh -c 'ip address add 192.0.2.2/24 dev eth0 && ip link set eth0 up'
"""
SCRATCH = ("/tmp", "/var/tmp", "/dev/shm")
CHECKOUT = Path(__file__).parents[2]


@contextlib.contextmanager
def another_machine():
    """The words that run a command on a machine of the same network. Nothing else is reachable from either."""
    with subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec sleep 1d"], stdout=subprocess.PIPE) as holder:
        try:
            holder.stdout.readline()
            subprocess.run(["sh", "-ec", NETWORK, str(holder.pid)], check=True)
            yield "nsenter", f"--net=/proc/{holder.pid}/ns/net"
        finally:
            holder.kill()


def processes():
    """Those of servers and tasks, which have left the test's own tree."""
    ours = {psutil.Process(), *psutil.Process().parents(), *psutil.Process().children(recursive=True)}
    return [each for each in psutil.process_iter() if each not in ours]


def command_lines():
    lines = []
    for process in processes():
        with contextlib.suppress(psutil.Error):
            lines.append(" ".join(process.cmdline()))
    return lines


def listeners():
    """By address, the command of its process. A wildcard stands for each address of its network namespace."""
    found, own = {}, Path("/proc/self/ns/net").readlink()
    for process in processes():
        with contextlib.suppress(psutil.Error, OSError):
            sockets = {each.readlink().name for each in Path(f"/proc/{process.pid}/fd").iterdir() if each.exists()}
            is_here = Path(f"/proc/{process.pid}/ns/net").readlink() == own
            for host, port, inode in _listening(process.pid):
                if f"socket:[{inode}]" in sockets:
                    hosts = _addresses(process.pid) if host in ("0.0.0.0", "::") else [host]
                    reachable = [each for each in hosts if is_here or not each.startswith(("127.", "::1"))]
                    found |= {(each, port): " ".join(process.cmdline()) for each in reachable}
    for line in Path("/proc/net/unix").read_text().splitlines():
        _, _, _, flags, _, _, _, *name = line.split()
        if flags == "00010000" and name and name[0].startswith("@"):
            found["\0" + name[0][1:]] = "an abstract socket"
    return found


def _listening(pid):
    for table, family in (("tcp", socket.AF_INET), ("tcp6", socket.AF_INET6)):
        for line in Path(f"/proc/{pid}/net/{table}").read_text().splitlines()[1:]:
            _, local, _, state, *_, inode = line.split()[:10]
            host, port = local.split(":")
            words = struct.unpack(f"!{len(host) // 8}I", bytes.fromhex(host))
            address = socket.inet_ntop(family, struct.pack(f"={len(words)}I", *words))
            if state == "0A":
                yield address.removeprefix("::ffff:"), int(port, 16), inode


def _addresses(pid):
    listed = subprocess.check_output(["nsenter", f"--net=/proc/{pid}/ns/net", "ip", "-4", "-o", "address"], text=True)
    return [line.split()[3].partition("/")[0] for line in listed.splitlines()]


def files():
    """By path, the device and inode of everything in the scratch folders, which also hold the data and home folders."""
    found = {}
    for root in SCRATCH:
        for folder, folders, names in os.walk(root):
            folders[:] = [name for name in folders if not CHECKOUT.is_relative_to(Path(folder, name))]
            for path in (str(Path(folder, name)) for name in (*folders, *names)):
                with contextlib.suppress(FileNotFoundError):
                    found[path] = [(status := os.lstat(path)).st_dev, status.st_ino]
    return found
