"""Keeps other users from the TCP ports of a process tree, whatever it is written in, and without namespaces.

The tree's supervisor performs each of its `accept` calls, and hands over a connection only if the peer's socket
belongs to this user. The data then flows without the supervisor. Standard library only. Needs Linux 5.14.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import functools
import os
import select
import signal
import socket
import struct
from collections.abc import Callable
from typing import Any, NoReturn

from . import seccomp
from .socket_owners import peer_uid

EXPOSED_VARIABLE = "_WINGBEAT_PORTS_OPEN_TO"
"""The users who can reach a launch's ports. Whatever closes the ports empties it."""
TRIAL_SECONDS = 30.0
MOST_CONNECTIONS = 4096
MOST_CONNECTING = 256
Address = tuple[str, int]
Ends = tuple[Address, Address]
"""The source and destination of a connection."""
AskPeer = Callable[[Address, Address, Callable[[bool], None]], None]
"""Given the source and destination of a connection that no process of this machine holds, calls back with whether to
admit it."""


def enter(*more: str) -> int:
    """Put this process, and all that it starts, under a `PortGuard`, which also gets `more` calls. Returns its
    descriptor. Raises OSError."""
    return seccomp.install("accept", "accept4", "bind", "connect", *more, interruptible=True)


def admit_other_machines(source: Address, destination: Address, decide: Callable[[bool], None]) -> None:
    """They reach only the ports that a program has opened to the network on purpose. A client on this machine that has
    closed its socket, and is not of the tree, could be anyone."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in source[0] else socket.AF_INET) as probe:
            probe.bind((source[0], 0))
    except OSError as error:
        return decide(error.errno == errno.EADDRNOTAVAIL)
    return decide(False)


class Outgoing:
    """The latest connections that the tree has made, because the kernel names no owner once a client has closed.

    A duplicate keeps each socket open from its `connect` until it is on the list, so there is no gap."""

    def __init__(self) -> None:
        self.events = select.epoll()
        self._connecting: dict[int, socket.socket] = {}
        self._made: dict[Ends, None] = {}

    def watch(self, client: socket.socket) -> None:
        """Before it connects."""
        self.events.register(client, select.EPOLLOUT | select.EPOLLET)
        self.update()  # It is reported once as it is now. The next event is the outcome.
        self._connecting[client.fileno()] = client
        if len(self._connecting) > MOST_CONNECTING:
            self._release(next(iter(self._connecting)))

    def update(self) -> None:
        for descriptor, _ in [] if self.events.closed else self.events.poll(0, MOST_CONNECTING + 1):
            if descriptor in self._connecting:
                self._release(descriptor)

    def _release(self, descriptor: int) -> None:
        self.events.unregister(descriptor)
        with self._connecting.pop(descriptor) as client, contextlib.suppress(OSError):  # It has not connected.
            self._made[_plain(client.getsockname()), _plain(client.getpeername())] = None
        if len(self._made) > MOST_CONNECTIONS:
            del self._made[next(iter(self._made))]

    def owner(self, ends: Ends) -> int | None:
        """The user at the source, if that is on this machine and known. The list answers once for each connection."""
        self.update()
        if ends not in self._made:
            return peer_uid(*ends)
        del self._made[ends]
        owner = peer_uid(*ends)
        return os.geteuid() if owner is None else owner

    def made(self) -> list[Ends]:
        """Those that nobody has asked about."""
        self.update()
        return list(self._made)

    def close(self) -> None:
        for descriptor in list(self._connecting):
            self._release(descriptor)
        self.events.close()


class _Accept:
    """A suspended `accept` and a duplicate of its listening socket, which keeps the port open until `close`."""

    def __init__(self, call: seccomp.Call, listener: socket.socket) -> None:
        self.call, self.listener = call, listener
        self.inode = os.fstat(listener.fileno()).st_ino
        self.blocks = os.get_blocking(listener.fileno())

    def has_connection(self) -> bool:
        """If so, accepting does not block: all calls of the tree pass through here, so nobody takes it first."""
        poll = select.poll()
        poll.register(self.listener, select.POLLIN)
        return bool(poll.poll(0))

    def deliver(self, connection: socket.socket, source: Address) -> None:
        """Raises OSError, with ENOENT or ESRCH if the call was interrupted."""
        _, address_at, length_at, flags, *_ = self.call.arguments
        flags = flags if self.call.name == "accept4" else 0
        os.set_blocking(connection.fileno(), not flags & os.O_NONBLOCK)
        if address_at:
            address = _socket_address(connection.family, source)
            with open(f"/proc/{self.call.thread}/mem", "r+b", buffering=0) as memory:
                if not self.call.is_pending():  # Its buffers may hold something else now.
                    raise OSError(errno.ENOENT, "the call was interrupted")
                (room,) = struct.unpack("I", os.pread(memory.fileno(), 4, length_at))
                os.pwrite(memory.fileno(), address[:room], address_at)
                os.pwrite(memory.fileno(), struct.pack("I", len(address)), length_at)
        self.call.return_descriptor(connection.fileno(), flags & os.O_CLOEXEC)


class PortGuard:
    """The other end of `enter`, in an ancestor of the tree. Its owner calls `answer` when `descriptor` is readable.

    No byte of a refused connection reaches the tree. An admitted one is not lost when a signal interrupts the call.
    Nothing here blocks."""

    def __init__(
        self,
        listener: int,
        ask_peer: AskPeer = admit_other_machines,
        other_calls: Callable[[seccomp.Call], None] = seccomp.Call.proceed,
    ) -> None:
        """`other_calls` replies to those that are no `accept`."""
        self._listener, self._ask_peer, self._other_calls = listener, ask_peer, other_calls
        self._events = select.epoll()
        self._events.register(listener, select.EPOLLIN)
        self.outgoing = Outgoing()
        self._events.register(self.outgoing.events, select.EPOLLIN)
        self.descriptor = self._events.fileno()
        self.exempt: set[int] = set()
        """The inodes of listening sockets in a private network namespace, whose peers cannot be looked up here."""
        self._waiting: dict[int, _Accept] = {}
        """Calls that wait for a connection, by our descriptor of the listening socket."""
        self._undelivered: dict[int, list[tuple[socket.socket, Address]]] = {}
        """For the repetition of interrupted calls, by the inode of the listening socket."""

    def answer(self) -> bool:
        """False when the tree has no process left."""
        self.outgoing.update()
        for descriptor, _ in self._events.poll(0):
            if descriptor in self._waiting:
                self._resume(self._stop_waiting(descriptor))
        try:
            call = seccomp.receive(self._listener)
        except EOFError:
            return False
        if call is not None:
            # Before a `bind` too: the duplicate of a process that has exited would keep its port from a successor.
            for descriptor in [each for each, accept in self._waiting.items() if not accept.call.is_pending()]:
                self._stop_waiting(descriptor).listener.close()
            self._begin(call)
        return True

    def close(self) -> None:
        for descriptor in list(self._waiting):
            self._stop_waiting(descriptor).listener.close()
        for connections in self._undelivered.values():
            for connection, _ in connections:
                connection.close()
        self.outgoing.close()
        self._events.close()
        os.close(self._listener)
        self._listener = -1

    def _stop_waiting(self, descriptor: int) -> _Accept:
        self._events.unregister(descriptor)
        return self._waiting.pop(descriptor)

    def _begin(self, call: seccomp.Call) -> None:
        if call.name in ("bind", "listen"):
            return self._other_calls(call)
        try:
            theirs = seccomp.socket_of(call.thread, call.arguments[0])
        except OSError as error:
            return self._other_calls(call) if call.name == "connect" else call.fail(error.errno or errno.EACCES)
        if theirs.family not in (socket.AF_INET, socket.AF_INET6) or theirs.type != socket.SOCK_STREAM:
            theirs.close()
        elif call.name == "connect":
            self.outgoing.watch(theirs)
        elif os.fstat(theirs.fileno()).st_ino in self.exempt:
            theirs.close()
        else:
            return self._resume(_Accept(call, theirs))
        return self._other_calls(call) if call.name == "connect" else call.proceed()

    def _resume(self, accept: _Accept) -> None:
        """Each way out of here closes `accept.listener`, now or later."""
        if not accept.call.is_pending():
            return accept.listener.close()
        if undelivered := self._undelivered.get(accept.inode):
            return self._deliver(accept, *undelivered.pop(0))
        try:
            accepted = accept.listener.accept() if accept.has_connection() else None
        except OSError as error:
            accept.listener.close()
            return accept.call.fail(error.errno or errno.ECONNABORTED)
        if accepted is not None:
            return self._check(accept, *accepted)
        return self._wait_or_fail(accept)

    def _wait_or_fail(self, accept: _Accept) -> None:
        if accept.blocks or accept.has_connection():
            self._waiting[accept.listener.fileno()] = accept
            self._events.register(accept.listener, select.EPOLLIN)
        else:
            accept.listener.close()
            accept.call.fail(errno.EAGAIN)

    def _check(self, accept: _Accept, connection: socket.socket, source: Address) -> None:
        ends = _plain(source), _plain(connection.getsockname())
        decide = functools.partial(self._decide, accept, connection, source)
        if (owner := self.outgoing.owner(ends)) is None:
            self._ask_peer(*ends, decide)
        else:
            decide(owner == os.geteuid())

    def _decide(self, accept: _Accept, connection: socket.socket, source: Address, admitted: bool) -> None:
        if self._listener < 0:
            connection.close()
            accept.listener.close()
        elif admitted or (accept.blocks and _reset(connection)):
            self._deliver(accept, connection, source)
        else:
            connection.close()
            self._wait_or_fail(accept)

    def _deliver(self, accept: _Accept, connection: socket.socket, source: Address) -> None:
        with accept.listener:
            try:
                accept.deliver(connection, source)
            except OSError as error:
                self._undelivered.setdefault(accept.inode, []).append((connection, source))
                accept.call.fail(error.errno or errno.ECONNABORTED)
            else:
                connection.close()
        # The interrupted call may have been repeated while another machine was asked.
        if self._undelivered.get(accept.inode):
            for descriptor in [each for each, other in self._waiting.items() if other.inode == accept.inode]:
                if descriptor in self._waiting:
                    self._resume(self._stop_waiting(descriptor))


def _plain(address: Address) -> Address:
    """As the peer knows it: a socket for both families shows IPv4 addresses mapped into IPv6."""
    host = address[0]
    return (host.removeprefix("::ffff:") if "." in host else host), address[1]


def _socket_address(family: int, address: tuple[Any, ...]) -> bytes:
    """A `struct sockaddr_in` or `sockaddr_in6`."""
    host, port, *more = address
    head = struct.pack("H", family) + struct.pack("!H", port)
    packed = socket.inet_pton(family, host.partition("%")[0])
    if family == socket.AF_INET:
        return head + packed + bytes(8)
    flow, scope = more
    return head + struct.pack("!I", flow) + packed + struct.pack("I", scope)


def _reset(connection: socket.socket) -> bool:
    """Discards what has arrived, so that a read fails. That is what connecting to AF_UNSPEC does."""
    return not ctypes.CDLL(None).connect(connection.fileno(), bytes(16), 16)


@functools.cache
def why_not() -> str:
    """Why this machine cannot guard ports; empty if it can. It tries, with a child process."""
    if not hasattr(socket, "AF_NETLINK"):
        return "that needs Linux"
    ours, theirs = socket.socketpair()
    with ours, theirs, socket.create_server(("127.0.0.1", 0)) as listener:
        if (pid := os.fork()) == 0:
            _accept_once(listener, theirs)
        theirs.close()
        try:
            with socket.create_connection(listener.getsockname(), TRIAL_SECONDS) as client:
                client.sendall(b"!")
                return _guard_once(ours)
        except OSError as error:
            return f"that needs Linux 5.14 and seccomp ({error})"
        finally:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)


def _accept_once(listener: socket.socket, supervisor: socket.socket) -> NoReturn:
    try:
        socket.send_fds(supervisor, [b"!"], [enter()])
        if listener.accept()[0].recv(1) != b"!":
            raise OSError("the owner's connection was refused")
        supervisor.send(b"!")
    except OSError as error:
        supervisor.send(str(error.strerror or error).encode())
    finally:
        os._exit(0)


def _guard_once(child: socket.socket) -> str:
    """Raises OSError."""
    child.settimeout(TRIAL_SECONDS)
    said, descriptors, _, _ = socket.recv_fds(child, 200, 1)
    if descriptors:
        with contextlib.closing(PortGuard(descriptors[0])) as guard:
            poll = select.poll()
            poll.register(guard.descriptor, select.POLLIN)
            poll.poll(TRIAL_SECONDS * 1000)
            guard.answer()
        said = child.recv(200)
    if said != b"!":
        raise OSError(said.decode(errors="replace"))
    return ""
