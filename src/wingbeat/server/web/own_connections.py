"""The owner check where the kernel does not name a socket's user, as on macOS: a search of this user's processes."""

from __future__ import annotations

import contextlib
import os
from collections import deque

import psutil

RECENT_CLIENTS = 32


class OwnConnections:
    """Finds the source of a connection among this user's sockets. Recent clients are searched first, and then the
    newest processes, so only a stranger's connection costs a search of all."""

    def __init__(self) -> None:
        self._recent: deque[int] = deque(maxlen=RECENT_CLIENTS)

    def has(self, source: tuple[str, int], destination: tuple[str, int]) -> bool:
        for pid in dict.fromkeys((*self._recent, *reversed(psutil.pids()))):
            if _holds(pid, source, destination):
                if pid not in self._recent:
                    self._recent.appendleft(pid)
                return True
        return False


def _holds(pid: int, source: tuple[str, int], destination: tuple[str, int]) -> bool:
    with contextlib.suppress(psutil.Error, OSError):
        process = psutil.Process(pid)
        if process.uids().effective == os.geteuid():
            ends = ((each.laddr, each.raddr) for each in process.net_connections("tcp") if each.raddr)
            return any((_plain(local), _plain(remote)) == (source, destination) for local, remote in ends)
    return False


def _plain(address: tuple[str, int]) -> tuple[str, int]:
    return address[0].removeprefix("::ffff:"), address[1]
