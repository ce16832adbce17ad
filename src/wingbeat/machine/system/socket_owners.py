"""Which user is at the other end of a TCP connection within this machine. Linux only; standard library only."""

from __future__ import annotations

import contextlib
import functools
import ipaddress
import socket
import struct
import sys
from pathlib import Path

NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST = 4, 20, 1
TCP_LISTEN = 10
TCP_TABLES = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))


def _kernel_address(host: str, port: int, *, wide: bool) -> bytes:
    """An address as the kernel's tables print it: each 32-bit word in the machine's byte order, then the port."""
    address = ipaddress.ip_address(host.split("%")[0])
    if wide and address.version == 4:
        address = ipaddress.ip_address(f"::ffff:{address}")
    packed = address.packed
    words = [packed[i : i + 4] for i in range(0, len(packed), 4)]
    if sys.byteorder == "little":
        words = [word[::-1] for word in words]
    return b"".join(words).hex().upper().encode() + b":%04X" % port


def socket_owner(table: bytes, peer: tuple[str, int], local: tuple[str, int], *, wide: bool) -> int | None:
    """The uid that owns the socket at `peer` connected to `local`, looked up in the text of a kernel table.

    None when it is not there, or when no process holds it any more: the kernel then reports uid 0, which would let
    anyone who sends and hangs up pass for root.
    """
    try:
        pattern = b" " + _kernel_address(*peer, wide=wide) + b" " + _kernel_address(*local, wide=wide) + b" "
    except ValueError:
        return None
    start = table.find(pattern)
    if start < 0:
        return None
    end = table.find(b"\n", start)
    fields = table[start : end if end >= 0 else len(table)].split()
    # local, remote, state, queues, timer, retransmits, uid, timeout, inode
    uid, inode = int(fields[6]), int(fields[8])
    return uid if inode else None


def ask_kernel(peer: tuple[str, int], local: tuple[str, int]) -> int | None:
    """As `socket_owner`, by asking for this one socket (netlink, `sock_diag(7)`): the tables grow with every
    connection of the machine. None also where the kernel does not offer it. Raises OSError, ValueError."""
    source, target = (ipaddress.ip_address(host.split("%")[0]) for host in (peer[0], local[0]))
    family = socket.AF_INET if source.version == 4 else socket.AF_INET6
    socket_id = struct.pack(">HH", peer[1], local[1]) + source.packed.ljust(16, b"\0") + target.packed.ljust(16, b"\0")
    # No interface; a cookie of all ones is "any".
    request = (
        struct.pack("=BBBBI", family, socket.IPPROTO_TCP, 0, 0, 0xFFFFFFFF)
        + socket_id
        + struct.pack("=III", 0, 0xFFFFFFFF, 0xFFFFFFFF)
    )
    header = struct.pack("=IHHII", 16 + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 1, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, NETLINK_SOCK_DIAG) as netlink:
        netlink.settimeout(0.5)
        netlink.send(header + request)
        reply = netlink.recv(8192)
    if struct.unpack_from("=H", reply, 4)[0] != SOCK_DIAG_BY_FAMILY:
        return None
    if reply[16 + 1] == TCP_LISTEN and local[1]:  # Without that connection, it finds a listener at the peer's port.
        return None
    # The answer: 4 bytes of state, the 48 of the socket's id, three numbers, then these two.
    uid, inode = struct.unpack_from("=II", reply, 16 + 4 + 48 + 12)
    return int(uid) if inode else None


@functools.cache
def _kernel_answers() -> bool:
    """Whether `ask_kernel` finds a socket that exists. A kernel without the module reports every one as missing."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return ask_kernel(listener.getsockname(), ("0.0.0.0", 0)) is not None


def can_tell() -> bool:
    """Whether `ask_kernel` works on this system."""
    try:
        return hasattr(socket, "AF_NETLINK") and _kernel_answers()
    except OSError:
        return False


def peer_uid(peer: tuple[str, int], local: tuple[str, int]) -> int | None:
    """The uid at the other end of a connection within this machine; None when the kernel does not say. The tables are
    read only without netlink: they name no owner either for a client that has hung up, which thousands may have."""
    with contextlib.suppress(OSError, ValueError):
        owner = ask_kernel(peer, local)
        if owner is not None or _kernel_answers():
            return owner
    for path in TCP_TABLES:
        try:
            table = path.read_bytes()
        except OSError:
            continue
        owner = socket_owner(table, peer, local, wide=path.name.endswith("6"))
        if owner is not None:
            return owner
    return None
