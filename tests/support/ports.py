"""Ports that a test server keeps across restarts, whatever other test processes run on the host."""

import random
import socket
import weakref

from wingbeat.apps.local.ports import FIRST, is_free

BLOCK = 3
LOWEST = 14000
"""Up to `FIRST`, no port is chosen by `free_port`, for an app's replica or for an outgoing connection."""


def reserve_ports(owner: object) -> int:
    """The first of `BLOCK` consecutive free ports, which no other call returns while `owner` exists.

    The reservation is an abstract Unix socket: like a port, it belongs to the network namespace."""
    blocks = range(LOWEST, FIRST - BLOCK, BLOCK)
    for first in random.SystemRandom().sample(blocks, len(blocks)):
        holder = socket.socket(socket.AF_UNIX)
        try:
            holder.bind(f"\0wingbeat-test-ports-{first}")
        except OSError:
            holder.close()
            continue
        if all(map(is_free, range(first, first + BLOCK))):
            weakref.finalize(owner, holder.close)
            return first
        holder.close()
    raise OSError(f"cannot reserve {BLOCK} ports between {LOWEST} and {FIRST}")
