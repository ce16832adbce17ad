"""The only way into an app's replica: a process beside it that admits the ingress, by mutual TLS.

That process lives in a private network namespace, and so does the socket of the app's port. The app itself stays on
the node's network, so its outgoing connections need no relay. At its further ports `port_guard` admits only this user.
Without namespaces, the declared port is one of those, on the node's loopback.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import signal
import socket
import ssl
import struct
from collections.abc import Callable

import uvloop

from wingbeat.machine.forkserver.child import close_descriptors, exit_after, reset_signals
from wingbeat.machine.system import kernel, mount_namespace, port_guard, redirect
from wingbeat.slurm.node.protocol import FORWARDED_SIGNALS
from wingbeat.slurm.node.tunnel import BACKLOG, Pipe, tls_context

_SET_FLAGS, _UP = 0x8914, 0x1
"""From <linux/sockios.h> and <net/if.h>."""
_ISOLATED = b"isolated"


class NotIsolated(Exception):
    """The message says why the node cannot isolate the port."""


class Gateway:
    """For an app that declares `port`. It listens on `host`, and `probe` is the `PROBE_PROTOCOL`.
    Raises OSError, and NotIsolated if the app's ports have to be `private` and cannot be."""

    def __init__(self, host: str, certificate: str, *, port: int, private: bool, probe: str) -> None:
        self.guarded = not (unguarded := port_guard.why_not())
        if private and unguarded:
            raise NotIsolated(unguarded)
        self._control, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        problem = _namespace_problem()
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        with theirs, socket.create_server((host, 0), family=family, backlog=BACKLOG) as listener:
            self.port: int = listener.getsockname()[1]
            self.pid = os.fork()
            if self.pid == 0:
                exit_after(lambda: _main(listener, theirs, certificate, probe, problem))
        if not (said := self._control.recv(4096)):
            raise OSError("the app's gateway has exited")
        self.problem = "" if said == _ISOLATED else said.decode()
        """Why the port is not in a namespace."""
        self.ports = {port: port}
        """For the app's `Redirect`, as is `new_socket`."""
        self.new_socket = None if self.problem else self._private_socket
        if self.problem:
            with socket.create_server(("127.0.0.1", port if redirect.why_not() else 0)) as free:
                self.ports[port] = free.getsockname()[1]
        self._control.send(struct.pack("i", self.ports[port]))

    def _private_socket(self, family: int) -> socket.socket:
        self._control.send(struct.pack("i", family))
        _, descriptors, _, _ = socket.recv_fds(self._control, 1, 1)
        if not descriptors:
            raise OSError("the gateway has no socket")
        return socket.socket(fileno=descriptors[0])


def _namespace_problem() -> str:
    """It tries in a process of its own, because one that fails halfway has lost the node's network."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        if (pid := os.fork()) == 0:
            exit_after(lambda: theirs.send((_kernel_problem() or _isolate()).encode() or _ISOLATED))
        theirs.close()
        os.waitpid(pid, 0)
        said = ours.recv(4096)
    return "" if said == _ISOLATED else said.decode() or "the trial of a private network has crashed"


def _kernel_problem() -> str:
    problem = redirect.why_not(socket.socket)
    return problem and f"that needs Linux 5.9 and seccomp ({problem})"


def _main(listener: socket.socket, control: socket.socket, certificate: str, probe: str, problem: str) -> int:
    """Ends with the supervisor. Slurm's signals are for the app, whose last responses still pass through here."""
    reset_signals()
    for number in (signal.SIGTERM, *FORWARDED_SIGNALS):
        signal.signal(number, signal.SIG_IGN)
    close_descriptors({listener.fileno(), control.fileno()})
    tls = tls_context(certificate, server=True, alpn=probe)  # It writes a file, which an unmapped user cannot.
    control.send((problem or _isolate()).encode() or _ISOLATED)
    if answer := control.recv(4):
        uvloop.new_event_loop().run_until_complete(_serve(listener, control, tls, *struct.unpack("i", answer)))
    return 0


def _isolate() -> str:
    """Returns the problem. Ubuntu allows the namespaces, and denies all privileges in them."""
    try:
        kernel.unshare(kernel.USER | kernel.NET)
        with socket.socket() as any_socket:
            fcntl.ioctl(any_socket, _SET_FLAGS, struct.pack("16sH22x", b"lo", _UP))
    except OSError as error:
        return mount_namespace.explain(f"a private network cannot be set up ({error.strerror})")
    return ""


async def _serve(listener: socket.socket, control: socket.socket, tls: ssl.SSLContext, port: int) -> None:
    loop, done = asyncio.get_running_loop(), asyncio.Event()

    async def open_app(protocol: Callable[[], asyncio.Protocol]) -> asyncio.BaseTransport:
        with contextlib.suppress(ConnectionRefusedError):
            return (await loop.create_connection(protocol, "127.0.0.1", port))[0]
        return (await loop.create_connection(protocol, "::1", port))[0]

    async def connect(accepted: Pipe) -> None:
        if accepted.transport.get_extra_info("ssl_object").selected_alpn_protocol() is not None:
            (await open_app(asyncio.Protocol)).close()
            accepted.transport.write(b"1")
        else:
            await open_app(lambda: Pipe(peer=accepted))

    def send_socket() -> None:
        if not (request := control.recv(4)):
            return done.set()
        try:
            with socket.socket(*struct.unpack("i", request)) as private:
                socket.send_fds(control, [b"!"], [private.fileno()])
        except OSError:
            control.send(b"?")
        return None

    loop.add_reader(control.fileno(), send_socket)
    loop.set_exception_handler(lambda *_: None)  # Anyone can fail a handshake.
    await loop.create_server(lambda: Pipe(connect=connect), sock=listener, ssl=tls, backlog=BACKLOG)
    await done.wait()
