"""Lets a process tree listen elsewhere than it believes: many programs that all declare port 8080, side by side.

The port of an app is written in its code, so two of them, or two copies of one, would fight for it. Here the kernel
holds each `bind`, `listen` and `connect` of the tree (a seccomp filter with user notification) until the zygote has
looked at the address: a declared port becomes the one that was given to this launch, on the loopback interface only;
everything else goes on untouched. The program sees nothing of it, whatever it is written in, and neither do its
children.

Standard library only: loaded by the zygote, see there. Needs Linux 5.5 or newer, no privileges.
"""

from __future__ import annotations

import contextlib
import errno
import os
import select
import socket
import struct
from collections.abc import Callable
from typing import Any

from . import port_guard, seccomp

_COPIED_OPTIONS = (
    (socket.SOL_SOCKET, socket.SO_REUSEADDR),
    (socket.SOL_SOCKET, socket.SO_REUSEPORT),
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE),
    (socket.IPPROTO_TCP, socket.TCP_NODELAY),
)


def enter(*, guarded: bool = False) -> int:
    """Have this process and all that it starts held at these calls, for good. Returns the descriptor by
    which they are let go on. Raises OSError where the kernel does not do this."""
    return port_guard.enter("listen") if guarded else seccomp.install("bind", "listen", "connect")


class Redirect:
    """The other end of `enter`, in the zygote."""

    def __init__(
        self,
        descriptor: int,
        ports: dict[int, int],
        new_socket: Callable[[int], socket.socket] | None = None,
        *,
        guarded: bool = False,
    ) -> None:
        """`ports`: by declared port the one to use. `new_socket` makes a socket of an address family in another network
        namespace. It replaces each TCP socket that uses one of those ports, which needs Linux 5.9. If it was entered
        as `guarded`, its ports admit only this user."""
        self._new_socket = new_socket
        self._guard = port_guard.PortGuard(descriptor, other_calls=self._reply) if guarded else None
        self.descriptor = self._guard.descriptor if self._guard else descriptor
        self.ports = _with_targets(ports)
        self.bound = False
        """It has taken a declared port."""
        self.listens = False
        """It is about to listen, having done so."""

    def answer(self) -> bool:
        """Look at one held call and let it go on. False when nobody is left who could call."""
        if self._guard is not None:
            return self._guard.answer()
        try:
            call = seccomp.receive(self.descriptor)
        except EOFError:
            return False
        if call is not None:
            self._reply(call)
        return True

    def _reply(self, call: seccomp.Call) -> None:
        try:
            if call.name == "listen":
                self.listens = self.bound
            else:
                self._change(call)
        except (OSError, struct.error, ValueError):
            # What cannot be read goes on as it is, unless that could expose a private port.
            if call.name == "bind" and self._new_socket is not None:
                return call.fail(errno.EACCES)
        return call.proceed()

    def _change(self, call: seccomp.Call) -> None:
        process, binds, (descriptor, address, length, *_) = call.thread, call.name == "bind", call.arguments
        with open(f"/proc/{process}/mem", "r+b", buffering=0) as memory:
            memory.seek(address)
            given = memory.read(min(length, 28))
            (family,) = struct.unpack_from("H", given)
            if family not in (socket.AF_INET, socket.AF_INET6):
                return
            port = self.ports.get(struct.unpack_from("!H", given, 2)[0])
            if port is None:
                return
            at, size = (4, 4) if family == socket.AF_INET else (8, 16)
            host = given[at : at + size]
            if binds:
                host = _loopback(process, descriptor, host)
                self.bound = True
            elif not _is_own(host):
                return
            changed = given[:2] + struct.pack("!H", port) + given[4:at] + host + given[at + size :]
            memory.seek(address)
            memory.write(changed)
        if self._new_socket is not None:
            self._replace(call, descriptor, self._new_socket)

    def _replace(self, call: seccomp.Call, descriptor: int, new_socket: Callable[[int], socket.socket]) -> None:
        with seccomp.socket_of(call.thread, descriptor) as old:
            if old.type != socket.SOCK_STREAM:
                return
            with open(f"/proc/{call.thread}/fdinfo/{descriptor}") as file:
                flags = next(int(line.split()[1], 8) for line in file if line.startswith("flags:"))
            version_6 = [(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY)] if old.family == socket.AF_INET6 else []
            with new_socket(old.family) as new:
                for option in (*_COPIED_OPTIONS, *version_6):
                    new.setsockopt(*option, old.getsockopt(*option))
                os.set_blocking(new.fileno(), not flags & os.O_NONBLOCK)
                if self._guard is not None and call.name == "bind":
                    self._guard.exempt.add(os.fstat(new.fileno()).st_ino)
                call.replace_descriptor(descriptor, new.fileno(), flags & os.O_CLOEXEC)

    def close(self) -> None:
        if self._guard is not None:
            self._guard.close()
        else:
            os.close(self.descriptor)


def _with_targets(ports: dict[int, int]) -> dict[int, int]:
    """A program can learn the port that it was given, and bind that. getaddrinfo does: it connects to the address that
    it will return, which is rewritten in place."""
    return {given: given for given in ports.values()} | ports


def _is_own(host: bytes) -> bool:
    """Does a connection to this address end on this computer, as far as the address tells?"""
    if len(host) == 16 and host.startswith(b"\0" * 10 + b"\xff\xff"):
        host = host[12:]
    return host in (b"\0" * 4, b"\0" * 16, b"\0" * 15 + b"\1") or (len(host) == 4 and host[0] == 127)


def _loopback(process: int, descriptor: int, host: bytes) -> bytes:
    """The loopback address to listen at instead of `host`: requests come through the ingress, never from outside."""
    if len(host) == 4:
        return b"\x7f\0\0\1"
    if host == b"\0" * 16:
        try:
            both = not _only_version_6(process, descriptor)
        except OSError:
            return host  # some containers forbid the look; then it listens everywhere, as it asked
    else:
        both = host.startswith(b"\0" * 10 + b"\xff\xff")
    return b"\0" * 10 + b"\xff\xff\x7f\0\0\1" if both else b"\0" * 15 + b"\1"


def _only_version_6(process: int, descriptor: int) -> bool:
    """Would this socket, at the address `::`, get no connections of IPv4?"""
    with seccomp.socket_of(process, descriptor) as theirs:
        return bool(theirs.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY))


def within_python(ports: dict[int, int]) -> None:
    """Where the kernel does not help: the same for this process alone, and for the sockets that Python makes."""
    kinds, ports = (socket.AF_INET, socket.AF_INET6), _with_targets(ports)

    def moved(method: str, binds: bool) -> None:
        original = getattr(socket.socket, method)

        def call(self: socket.socket, address: Any) -> Any:
            if self.family in kinds and isinstance(address, tuple) and ports.get(address[1]):
                host = str(address[0])
                own = host in ("", "localhost", "0.0.0.0", "::", "::1") or host.startswith("127.")
                if binds:
                    both = self.family == kinds[1] and not self.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY)
                    host = "127.0.0.1" if self.family == kinds[0] else "::ffff:127.0.0.1" if both else "::1"
                if binds or own:
                    address = (host, ports[address[1]], *address[2:])
            return original(self, address)

        setattr(socket.socket, method, call)

    moved("bind", True)
    moved("connect", False)
    moved("connect_ex", False)


def why_not(new_socket: Callable[[int], socket.socket] | None = None) -> str:
    """Why this computer cannot do it; empty when it can, tried out on a process of our own."""
    ours, theirs = socket.socketpair()
    with ours, theirs, socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        wanted = free.getsockname()[1]
        free.close()
        pid = os.fork()
        if pid == 0:
            _try(theirs)
        theirs.close()
        try:
            ours.settimeout(5)
            said, descriptors, _, _ = socket.recv_fds(ours, 200, 1)
            if not descriptors:
                return said.decode(errors="replace") or "port redirection failed"
            redirect = Redirect(descriptors[0], {1: wanted}, new_socket)
            waiting = select.poll()
            waiting.register(redirect.descriptor, select.POLLIN)
            waiting.poll(5000)
            redirect.answer()
            redirect.close()
            return "" if ours.recv(20) == str(wanted).encode() else "a port was not redirected"
        except OSError as error:
            return f"port redirection failed: {error}"
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, 9)
            os.waitpid(pid, 0)


def _try(end: socket.socket) -> None:
    try:
        try:
            listener = enter()
        except OSError as error:
            end.send(f"the kernel does not redirect ports: {error.strerror}".encode())
            return
        socket.send_fds(end, [b"!"], [listener])
        os.close(listener)
        with socket.socket() as probe:
            probe.bind(("0.0.0.0", 1))
            end.send(str(probe.getsockname()[1]).encode())
    finally:
        os._exit(0)
