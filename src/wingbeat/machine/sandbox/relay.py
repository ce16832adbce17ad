"""Relays TCP connections between the host's loopback and a launch's. No socket of the host enters the sandbox."""

from __future__ import annotations

import contextlib
import os
import socket
import struct
import sys
import threading
import time
from collections.abc import Callable
from functools import partial

from ..system.socket_owners import can_tell, peer_uid
from .network import in_thread

BACKLOG = 4096
FLUSH_SECONDS = 5.0
FIRST_BYTES_SECONDS = 1.0


def _start(function: Callable[[], None]) -> threading.Thread:
    thread = threading.Thread(target=function, daemon=True)
    thread.start()
    return thread


def _family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _connect(address: str, port: int, source: str = "") -> socket.socket:
    """Unlike `create_connection`, this imports no codec and resolves no name."""
    connection = socket.socket(_family(address))
    try:
        if source:
            connection.bind((source, 0))
        connection.connect((address, port))
    except OSError:
        connection.close()
        raise
    return connection


def _abort(connection: socket.socket) -> None:
    """Wake its reader. Closing it then sends a reset, so that the peer does not take a cut stream for a whole one."""
    with contextlib.suppress(OSError):
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        connection.shutdown(socket.SHUT_RD)


def _refuse(connection: socket.socket) -> None:
    """Reset an accepted connection once its client has begun to send. Clients retry a refused connection and a reset
    request, but some, such as obstore, give up on a reset between the two."""
    with contextlib.suppress(OSError):
        connection.settimeout(FIRST_BYTES_SECONDS)
        connection.recv(1)
    _abort(connection)


def _accept_own(listener: socket.socket) -> socket.socket:
    """The next connection of this user."""
    while True:
        connection, peer = listener.accept()
        if not can_tell() or peer_uid(peer, listener.getsockname()) == os.geteuid():
            return connection
        with connection:
            _abort(connection)


class Relay:
    def __init__(self, namespace: int, address: str) -> None:
        self._namespace = namespace
        self._addresses = ("127.0.0.1", "::1", address)
        self._sending: set[threading.Event] = set()
        threading.stack_size(256 << 10)

    def listen(self, forwards: list[tuple[str, int, str]]) -> dict[socket.socket, tuple[str, int, str]]:
        """Listeners in the sandbox for host ports: address, port, and the source address to use on the host."""

        def create() -> dict[socket.socket, tuple[str, int, str]]:
            return {socket.create_server(x[:2], family=_family(x[0]), backlog=BACKLOG): x for x in forwards}

        return in_thread(create, self._namespace)

    def forward(self, listener: socket.socket, destination: tuple[str, int, str]) -> None:
        """Accept one connection from the sandbox."""

        def run(inner: socket.socket) -> None:
            with inner:
                try:
                    outer = _connect(*destination)
                except OSError:
                    return _refuse(inner)
                return self._splice(inner, outer)

        with contextlib.suppress(OSError):
            _start(partial(run, listener.accept()[0]))

    def publish(self, port: int, host_port: int, on_listen: Callable[[], None]) -> None:
        """Serve a port of the sandbox to this user on the host, but only while something listens inside: probes rely on
        that."""

        def run() -> None:
            while True:
                address = in_thread(partial(self._await_listener, port), self._namespace)
                try:
                    with socket.create_server(("127.0.0.1", host_port), backlog=BACKLOG) as listener:
                        on_listen()
                        while self._admit(_accept_own(listener), address, port):
                            pass
                except OSError as error:
                    print(f"wingbeat: cannot publish port {port}: {error}", file=sys.stderr, flush=True)
                    time.sleep(1)

        _start(run)

    def _await_listener(self, port: int) -> str:
        begun = time.monotonic()
        while True:
            for address in self._addresses:
                with contextlib.suppress(OSError), _connect(address, port):
                    return address
            time.sleep(min(0.004 + (time.monotonic() - begun) / 50, 0.1))

    def _admit(self, outer: socket.socket, address: str, port: int) -> bool:
        """False if nothing listens inside any more."""
        try:
            inner = in_thread(partial(_connect, address, port), self._namespace)
        except OSError:
            with outer:
                _abort(outer)
            return False
        _start(partial(self._splice, inner, outer))
        return True

    def _splice(self, inner: socket.socket, outer: socket.socket) -> None:
        sent, broken = threading.Event(), threading.Event()

        def copy(source: socket.socket, target: socket.socket) -> None:
            while True:
                try:
                    data = source.recv(1 << 16)
                except OSError:
                    broken.set()
                    return _abort(target)
                try:
                    if not data:
                        return None if broken.is_set() else target.shutdown(socket.SHUT_WR)
                    target.sendall(data)
                except OSError:
                    return None  # The other direction delivers what the target has sent, and then sees its end.

        with inner, outer:
            for connection in (inner, outer):
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._sending.add(sent)
            inbound = _start(partial(copy, outer, inner))
            copy(inner, outer)
            sent.set()
            self._sending.discard(sent)
            inbound.join()

    def flush(self) -> None:
        """After the launch has ended: deliver what it sent last."""
        deadline = time.monotonic() + FLUSH_SECONDS
        for sent in list(self._sending):
            sent.wait(max(deadline - time.monotonic(), 0))
