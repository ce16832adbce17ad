"""Loopback ports for replicas."""

from __future__ import annotations

import errno
import random
import socket
from collections import OrderedDict
from collections.abc import Callable, Container
from itertools import chain

from wingbeat.machine.system import host

FIRST, LAST = 20000, 32767
"""Below the range that the kernel takes for outgoing connections, so that none of these is in the way."""
MAX_CLAIMS = 32

_claims: OrderedDict[int, socket.socket] = OrderedDict()


def is_free(port: int) -> bool:
    """Could something listen there now?"""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def claim(port: int, probe: Callable[[int], bool] = is_free) -> bool:
    """Whether `port` is free. If so, other Wingbeat processes will not choose it while our child starts to listen.

    The claim is an abstract Unix socket, which like a port belongs to the network namespace and ends with the process.
    It precedes the probe, which binds the port for a moment. Only the latest claims are kept."""
    holder = _claims.pop(port, None)
    if holder is None:
        holder = socket.socket(socket.AF_UNIX)
        try:
            holder.bind(f"\0wingbeat-port-{port}")
        except OSError as error:  # claimed, or a system without abstract sockets
            holder.close()
            return error.errno != errno.EADDRINUSE and probe(port)
    if not probe(port):
        holder.close()
        return False
    _claims[port] = holder
    if len(_claims) > MAX_CLAIMS:
        _claims.popitem(last=False)[1].close()
    return True


def free_port(taken: Container[int] = ()) -> int:
    """A port that nothing listens at and that is not in `taken`. Raises OSError when there is none."""
    first = random.randrange(FIRST, LAST)
    for port in chain(range(first, LAST + 1), range(FIRST, first)):
        if port not in taken and port not in _claims and claim(port):
            return port
    raise OSError(f"no port between {FIRST} and {LAST} is free")


def connections(port: int) -> int:
    """How many connections something on this computer has open to that port of ours, or is about to have: a busy
    program accepts them late. A data plane closes those that carry nothing as soon as the port is taken away from it,
    so the rest are requests under way."""
    return host.connections_to(port)
