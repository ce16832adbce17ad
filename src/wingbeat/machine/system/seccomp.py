"""Seccomp user notification: the kernel suspends chosen system calls of a process tree until its supervisor replies.

Standard library only, because the zygote loads it. It needs no privileges, and a process tree can have one listener.
Numbers are from the kernel's <linux/seccomp.h>, <linux/audit.h> and its tables of system calls.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import os
import platform
import select
import socket
import struct
from typing import NamedTuple

_NO_NEW_PRIVS = 38
_FILTER = 1
_NEW_LISTENER, _SPEC_ALLOW, _KILLABLE = 8, 4, 32
_RECEIVE, _SEND, _IS_PENDING, _ADD_DESCRIPTOR = 0xC0502100, 0xC0182101, 0x80082102, 0x40182103
_CONTINUE = 1
_REPLACE, _AND_REPLY = 1, 2
_ALLOW, _NOTIFY = 0x7FFF0000, 0x7FC00000
_PIDFD_OPEN, _PIDFD_GETFD = 434, 438
ARCHITECTURES = {"x86_64": 0xC000003E, "aarch64": 0xC00000B7}
_CALLS = ("seccomp", "bind", "listen", "connect", "accept", "accept4", "setsockopt")
_NUMBERS = {
    "x86_64": dict(zip(_CALLS, (317, 49, 50, 42, 43, 288, 54))),  # noqa: B905 (an app's image may have Python 3.9)
    "aarch64": dict(zip(_CALLS, (277, 200, 201, 203, 202, 242, 208))),  # noqa: B905
}


class Call(NamedTuple):
    """A suspended system call of the `thread`. It is pending until it gets a reply, or a signal interrupts it."""

    listener: int
    id: int
    thread: int
    name: str
    arguments: tuple[int, ...]

    def is_pending(self) -> bool:
        try:
            fcntl.ioctl(self.listener, _IS_PENDING, struct.pack("Q", self.id))
        except OSError:
            return False
        return True

    def proceed(self) -> None:
        """Let the kernel run it."""
        self._reply(0, _CONTINUE)

    def fail(self, code: int) -> None:
        self._reply(-code, 0)

    def _reply(self, error: int, flags: int) -> None:
        with contextlib.suppress(OSError):  # It is no longer pending.
            fcntl.ioctl(self.listener, _SEND, struct.pack("QqiI", self.id, 0, error, flags))

    def replace_descriptor(self, theirs: int, ours: int, flags: int) -> None:
        """`flags` is 0 or O_CLOEXEC. Needs Linux 5.9. Raises OSError."""
        fcntl.ioctl(self.listener, _ADD_DESCRIPTOR, struct.pack("Q4I", self.id, _REPLACE, ours, theirs, flags))

    def return_descriptor(self, ours: int, flags: int) -> None:
        """Make a duplicate of `ours` the call's result. Needs Linux 5.14. Raises OSError."""
        fcntl.ioctl(self.listener, _ADD_DESCRIPTOR, struct.pack("Q4I", self.id, _AND_REPLY, ours, 0, flags))


def _program(architecture: int, calls: list[int], setsockopt: int) -> bytes:
    """Filter code: notify of these system calls, allow all others. Of `setsockopt`, which servers call for each
    connection, only those with the level of IPv6 count."""
    load, equal, answer = 0x20, 0x15, 0x06
    others = [call for call in calls if call != setsockopt]
    by_level = [(equal, 0, 2, setsockopt), (load, 0, 0, 24), (equal, 1, 0, socket.IPPROTO_IPV6)] * (setsockopt in calls)
    count = len(others) + len(by_level)
    code = [(load, 0, 0, 4), (equal, 0, count + 1, architecture), (load, 0, 0, 0)]
    code += [(equal, count - at, 0, call) for at, call in enumerate(others)]
    code += [*by_level, (answer, 0, 0, _ALLOW), (answer, 0, 0, _NOTIFY)]
    return b"".join(struct.pack("HBBI", *line) for line in code)


class _Program(ctypes.Structure):
    _fields_ = [("length", ctypes.c_ushort), ("code", ctypes.c_void_p)]


def install(*names: str, interruptible: bool = False) -> int:
    """Suspend these calls of this process and of all that it starts, for good. Returns the listener's descriptor.

    Only a fatal signal interrupts a received call, unless it is `interruptible` or the kernel is older than 5.19.
    Raises OSError."""
    machine = platform.machine()
    if machine not in _NUMBERS or ctypes.sizeof(ctypes.c_void_p) != 8:
        raise OSError(errno.ENOSYS, f"not supported on {machine}")
    numbers = _NUMBERS[machine]
    code = _program(ARCHITECTURES[machine], [numbers[name] for name in names], numbers["setsockopt"])
    if not interruptible:
        with contextlib.suppress(OSError):
            return install_filter(code, _NEW_LISTENER | _KILLABLE)
    return install_filter(code, _NEW_LISTENER)


def install_filter(code: bytes, flags: int = 0) -> int:
    """For this process and all that it starts, in which setuid programs then gain no privileges. Raises OSError."""
    libc = ctypes.CDLL(None, use_errno=True)
    memory = ctypes.create_string_buffer(code, len(code))
    program = _Program(len(code) // 8, ctypes.addressof(memory))
    number = _NUMBERS[platform.machine()]["seccomp"]
    if libc.prctl(_NO_NEW_PRIVS, 1, 0, 0, 0) == 0:
        result = int(libc.syscall(number, _FILTER, flags | _SPEC_ALLOW, ctypes.byref(program)))
        if result >= 0:
            return result
    raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def receive(listener: int) -> Call | None:
    """The next call, if one waits. Raises EOFError when the tree has no process left."""
    poll = select.poll()
    poll.register(listener, select.POLLIN)
    ready = poll.poll(0)
    if not ready:
        return None
    if not ready[0][1] & select.POLLIN:
        raise EOFError
    received = bytearray(80)
    try:
        fcntl.ioctl(listener, _RECEIVE, received)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.EINTR):  # It was interrupted meanwhile.
            return None
        raise EOFError from error
    id, thread, _, number, _, _, *arguments = struct.unpack_from("QIIiIQ6Q", received)
    (name,) = (name for name, each in _NUMBERS[platform.machine()].items() if each == number)
    return Call(listener, id, thread, name, tuple(arguments))


def socket_of(thread: int, descriptor: int) -> socket.socket:
    """A duplicate of another process's socket. Raises OSError."""
    syscall = ctypes.CDLL(None, use_errno=True).syscall
    handle = syscall(_PIDFD_OPEN, _leader(thread), 0)  # not every Python is built with os.pidfd_open
    if handle < 0:
        raise OSError(ctypes.get_errno(), "pidfd_open failed")
    try:
        copy = syscall(_PIDFD_GETFD, handle, ctypes.c_int(descriptor), 0)
        if copy < 0:
            raise OSError(ctypes.get_errno(), "the socket cannot be inspected")
    finally:
        os.close(handle)
    try:
        return socket.socket(fileno=copy)
    except OSError:
        os.close(copy)
        raise


def _leader(thread: int) -> int:
    """The process that a thread belongs to."""
    with open(f"/proc/{thread}/status") as file:
        return next(int(line.split()[1]) for line in file if line.startswith("Tgid:"))
