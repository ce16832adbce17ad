"""Runs an app's command in its own container: `python3 -ISc BUNDLE PORT COMMAND...`. Standard library only.

It masks the app's credentials in everything that the app and its subprocesses print. With a PORT other than 0, it also
makes them listen on that port on the loopback interface only, whatever address they ask for, so that other pods can
reach the app only through `guard.py`'s proxy. That needs no privileges, and works for programs in any language.
"""

# Importing pathlib would delay every cold start.
# ruff: noqa: PTH115
from __future__ import annotations

import contextlib
import ctypes
import os
import select
import socket
import struct
import sys

from ...machine.system.seccomp import Call, install, receive
from ...sdk.runtime.output_masking import credentials, execute, supervise, write

_CHILD_SUBREAPER = 36
_IPV4, _IPV6 = b"\x7f\0\0\1", b"\0" * 15 + b"\1"
_MAPPED = b"\0" * 10 + b"\xff\xff"


class Loopback:
    """Rewrites the address of each `bind` to one port.

    Containers may not inspect another process's socket, so it also follows which sockets are set to IPv6 only. A call
    that it cannot read proceeds unchanged: the proxy refuses to serve an app whose port is open."""

    def __init__(self, port: int) -> None:
        """From now on, this process and its children wait for `run`. Raises OSError."""
        self._port = port
        self._listener = install("bind", "setsockopt")
        self._only_ipv6: set[str] = set()

    def run(self) -> None:
        while True:
            select.select([self._listener], [], [])
            if (call := receive(self._listener)) is None:
                continue
            with contextlib.suppress(OSError, ValueError, OverflowError, struct.error):
                self._inspect(call)
            call.proceed()

    def _inspect(self, call: Call) -> None:
        identity = os.readlink(f"/proc/{call.thread}/fd/{call.arguments[0] & 0xFFFFFFFF}")
        with open(f"/proc/{call.thread}/mem", "r+b", buffering=0) as file:
            memory = file.fileno()
            if call.name == "bind":
                self._bind(memory, call.arguments[1], identity)
            elif call.arguments[2] & 0xFFFFFFFF == socket.IPV6_V6ONLY:
                enabled = any(os.pread(memory, 4, call.arguments[3]))
                (self._only_ipv6.add if enabled else self._only_ipv6.discard)(identity)

    def _bind(self, memory: int, address: int, identity: str) -> None:
        only_ipv6 = identity in self._only_ipv6
        self._only_ipv6.discard(identity)
        head = os.pread(memory, 4, address)
        if struct.unpack_from("!H", head, 2) != (self._port,):
            return
        (family,) = struct.unpack_from("H", head)
        if family == socket.AF_INET:
            os.pwrite(memory, _IPV4, address + 4)
        elif family == socket.AF_INET6 and os.pread(memory, 16, address + 8) != _IPV6:
            os.pwrite(memory, _IPV6 if only_ipv6 else _MAPPED + _IPV4, address + 8)


def main(port: str, *command: str) -> None:
    beside = None
    if int(port):
        os.environ["PORT"] = port  # Knative has set it to the proxy's.
        try:
            beside = Loopback(int(port)).run
        except OSError as error:
            write(2, f"wingbeat: this node cannot keep port {port} on loopback: {error.strerror}\n".encode())
    supervise(credentials(), beside)
    # Like the first process of a container, it adopts the orphans below it.
    ctypes.CDLL(None).prctl(_CHILD_SUBREAPER, 1, 0, 0, 0)
    execute(command)


if __name__ == "__main__":
    main(*sys.argv[1:])
