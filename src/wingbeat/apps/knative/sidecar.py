"""The first process of the proxy's container in a protected app's pod: `python3 -ISc BUNDLE SETTINGS envoy ...`.

It runs the app's probes, since the kubelet cannot reach the app's port and has no proof. It ends the container if that
port is open to other pods. And it keeps Envoy running until the app has finished its requests. Standard library only.
"""

from __future__ import annotations

import binascii
import contextlib
import json
import os
import signal
import socket
import sys
import threading
import time
from typing import Any

from ...sdk.runtime.freezes import ESTABLISHED, LISTENING, tcp_sockets

OPEN_PORT = (
    "wingbeat: the app requires authentication, but other pods can reach its port {port} without any. Make it listen "
    "on 127.0.0.1, or give it a command and an image with python3"
)
QUIET_SECONDS = 3.0
"""After SIGTERM, Envoy ends once Knative's proxy has had no connection to it for this long, or the app has gone."""


def listeners(port: int) -> list[bytes]:
    """The addresses at which something in this pod listens on `port`."""
    found = []
    for name in ("tcp", "tcp6"):
        with contextlib.suppress(OSError), open(f"/proc/self/net/{name}") as table:
            for _, local, _, state, *_ in map(str.split, table):
                if state == LISTENING and int(local[-4:], 16) == port:
                    words = (int(local[at : at + 8], 16) for at in range(0, len(local) - 5, 8))
                    found.append(b"".join(word.to_bytes(4, sys.byteorder) for word in words))
    return found


def _is_loopback(address: bytes) -> bool:
    address = address.removeprefix(b"\0" * 10 + b"\xff\xff")
    return address[0] == 127 if len(address) == 4 else address == b"\0" * 15 + b"\1"


class Sidecar:
    """The settings are written by `guard.py`. No probe succeeds before the app's port has been seen on loopback."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self._settings = settings
        self._port_checked = False

    def serve_probes(self, listener: socket.socket) -> None:
        while True:
            threading.Thread(target=self._answer, args=(listener.accept()[0],), daemon=True).start()

    def _answer(self, connection: socket.socket) -> None:
        with contextlib.suppress(OSError, IndexError), connection:
            connection.settimeout(5)
            name = connection.recv(1 << 17).split()[1].decode("latin-1").rpartition("/")[2]
            probe = self._settings["probes"].get(name)
            status = "200 OK" if probe and _succeeds(**probe) and self._check_port() else "503 Service Unavailable"
            connection.sendall(f"HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".encode())

    def _check_port(self) -> bool:
        """Whether the app listens. With many connections the kernel's table is slow to read, so that is done once."""
        if not self._port_checked:
            addresses = listeners(port := self._settings["app_port"])
            if not all(map(_is_loopback, addresses)):
                print(OPEN_PORT.format(port=port), file=sys.stderr, flush=True)
                os._exit(1)
            self._port_checked = bool(addresses)
        return self._port_checked

    def watch_port(self) -> None:
        while not self._check_port():
            time.sleep(1)

    def drain(self) -> None:
        """The app's container gets SIGTERM at the same time, and may wait for long requests."""
        quiet_since = time.monotonic()
        while time.monotonic() < quiet_since + QUIET_SECONDS:
            sockets = {(port, state) for port, state, _ in tcp_sockets(os.getpid())}
            if all((self._settings["app_port"], state) not in sockets for state in (LISTENING, ESTABLISHED)):
                break
            if (self._settings["proxy_port"], ESTABLISHED) in sockets:
                quiet_since = time.monotonic()
            time.sleep(0.1)
        time.sleep(0.2)  # The end of the last response may be on its way.
        os._exit(0)


def _succeeds(port: int, seconds: float, request: str) -> bool:
    """Without a `request`, a connection is enough."""
    try:
        with socket.socket() as app:
            app.settimeout(seconds)
            app.connect(("127.0.0.1", port))
            if not request:
                return True
            app.sendall(request.encode())
            with app.makefile("rb") as response:
                status = response.readline(1024).split()[1:2]
                with contextlib.suppress(OSError):  # Servers log a traceback if their client has gone.
                    app.settimeout(0.05)
                    response.read(1 << 16)
    except OSError:
        return False
    return bool(status) and status[0][:1] in (b"2", b"3")


def main(encoded: str, *command: str) -> int:
    settings = json.loads(binascii.a2b_base64(encoded))
    sidecar, listener = Sidecar(settings), socket.create_server(("127.0.0.1", settings["probe_port"]))
    signal.signal(signal.SIGTERM, lambda *_: sidecar.drain())
    try:
        socket.socket(socket.AF_INET6).close()
    except OSError:
        command = tuple(word.replace('"::"', '"0.0.0.0"') for word in command)
    envoy = os.posix_spawnp(command[0], command, os.environ)
    threading.Thread(target=sidecar.serve_probes, args=(listener,), daemon=True).start()
    threading.Thread(target=sidecar.watch_port, daemon=True).start()
    return abs(os.waitstatus_to_exitcode(os.waitpid(envoy, 0)[1]))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
