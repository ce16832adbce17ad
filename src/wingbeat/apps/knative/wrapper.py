"""Runs an app's command in its own container: `python3 -ISc BUNDLE PORT COMMAND...`. Standard library only.

It masks the app's credential in everything that the app and its subprocesses print. With a PORT other than 0, it also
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
import signal
import socket
import struct
import sys
import threading

from ...machine.system.seccomp import Call, install, receive

_CHILD_SUBREAPER = 36
_IPV4, _IPV6 = b"\x7f\0\0\1", b"\0" * 15 + b"\1"
_MAPPED = b"\0" * 10 + b"\xff\xff"
_FORWARDED = (signal.SIGTERM, signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)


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


def copy_masked(source: int, target: int, secret: bytes) -> None:
    """Until `source` ends. What may be the beginning of `secret` waits for the next read."""
    held = b""
    while data := os.read(source, 1 << 16):
        data = (held + data).replace(secret, b"***")
        sizes = () if data.endswith(b"\n") else range(len(secret) - 1, 0, -1)
        held = next((secret[:size] for size in sizes if data.endswith(secret[:size])), b"")
        _write(target, data[: len(data) - len(held)])
    _write(target, held)


def _write(target: int, data: bytes) -> None:
    with contextlib.suppress(OSError):  # The app must not wait for a log that has failed.
        while data:
            data = data[os.write(target, data) :]


def _start(command: tuple[str, ...], outputs: dict[int, int]) -> int:
    child = os.fork()
    if child:
        return child
    try:
        # Like the first process of a container, it adopts the orphans below it.
        ctypes.CDLL(None).prctl(_CHILD_SUBREAPER, 1, 0, 0, 0)
        for number in (signal.SIGPIPE, signal.SIGXFSZ):
            signal.signal(number, signal.SIG_DFL)
        for stream, pipe in outputs.items():
            os.dup2(pipe, stream)
        os.execvp(command[0], command)
    except OSError as error:
        _write(2, f"wingbeat: cannot execute {command[0]}: {error.strerror}\n".encode())
    finally:
        os._exit(127)


def _forward(child: int, number: int) -> None:
    """As the first process of a container, the command would get only the signals that it handles or waits for."""
    with contextlib.suppress(OSError), open(f"/proc/{child}/status") as status:
        if any(
            int(line.split()[1], 16) >> (number - 1) & 1 for line in status if line.startswith(("SigCgt", "SigBlk"))
        ):
            os.kill(child, number)


def main(port: str, *command: str) -> int:
    loopback = None
    if int(port):
        os.environ["PORT"] = port  # Knative has set it to the proxy's.
        try:
            loopback = Loopback(int(port))
        except OSError as error:
            _write(2, f"wingbeat: this node cannot keep port {port} on loopback: {error.strerror}\n".encode())
    signature = os.environ.get("_U_EP_OVERRIDE", "").partition("/wbt_")[2].rpartition(".")[2].encode()
    pipes = {stream: os.pipe() for stream in (1, 2) if signature}
    child = _start(command, {stream: ends[1] for stream, ends in pipes.items()})
    for number in _FORWARDED:
        signal.signal(number, lambda number, _: _forward(child, number))
    if loopback:
        threading.Thread(target=loopback.run, daemon=True).start()
    copiers = []
    for stream, (source, sink) in pipes.items():
        os.close(sink)
        copiers.append(threading.Thread(target=copy_masked, args=(source, stream, signature), daemon=True))
        copiers[-1].start()
    while (ended := os.wait())[0] != child:
        pass
    for number in _FORWARDED:
        signal.signal(number, signal.SIG_IGN)
    for copier in copiers:
        copier.join(0.5)  # Other processes may still hold the pipe.
    code = os.waitstatus_to_exitcode(ended[1])
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    os._exit(main(*sys.argv[1:]))
