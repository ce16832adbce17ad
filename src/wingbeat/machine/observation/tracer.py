"""The observer's process: follows a launch's tree with ptrace. Numbers are from <linux/ptrace.h>."""

from __future__ import annotations

import ctypes
import errno
import os
import signal
import socket
import struct
from collections import Counter

from ...sdk.runtime.unobserved import PAUSE_MARK, RESUME_MARK
from .syscalls import NAMES, SYSCALLS, Use
from .usage import APPENDED, READ, REPLACED, WRITTEN, Incomplete, Usage

_CONTINUE, _SEIZE, _LISTEN, _SYSCALL_INFO = 7, 0x4206, 0x4208, 0x420E
_EXEC, _EXIT, _SECCOMP, _STOP = 4, 6, 7, 128
_FOLLOW_CHILDREN, _KILL_WITH_US = 0b1110, 1 << 20
_OPTIONS = _FOLLOW_CHILDREN | 1 << _EXEC | 1 << _EXIT | 1 << _SECCOMP | _KILL_WITH_US
_ALL_CHILDREN = 0x40000000
_STOP_SIGNALS = (signal.SIGSTOP, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU)
_INTENTS = {Use.LOOK: READ, Use.CHANGE: WRITTEN, Use.TRUNCATE: REPLACED}
_WORKING_FOLDER = -100
_SHORT_PATH_BYTES, _PATH_BYTES = 256, 4096
_O_PATH, _O_TMPFILE = 0o10000000, 0o20000000


class Tracer:
    """Attaches to the process `root`, or raises OSError. The kernel kills the tree if this process ends, so no task
    goes on unobserved. After a `problem`, calls are only let through."""

    def __init__(self, root: int, usage: Usage) -> None:
        self._root, self._usage = root, usage
        self._ptrace = ctypes.CDLL(None, use_errno=True).ptrace
        self._ptrace.argtypes = [ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p]
        self._info = ctypes.create_string_buffer(88)
        self._memories: dict[int, int] = {}
        self._pauses: Counter[int] = Counter()
        """By thread."""
        self.problem = ""
        if self._ptrace(_SEIZE, root, None, _OPTIONS):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    def run(self) -> None:
        """Returns when the root is about to exit. Its parent learns of that only once this process has ended."""
        while True:
            thread, status = os.waitpid(-1, _ALL_CHILDREN)
            event, number = status >> 16, status >> 8 & 0xFF
            if thread == self._root and (event == _EXIT or not os.WIFSTOPPED(status)):
                return
            if event == _SECCOMP and not self.problem:
                self._take_call(thread)
            elif event in (_EXEC, _EXIT) or not os.WIFSTOPPED(status):
                self._forget(thread)
            if event == _STOP and number in _STOP_SIGNALS:
                self._ptrace(_LISTEN, thread, None, None)
            elif os.WIFSTOPPED(status):
                self._ptrace(_CONTINUE, thread, None, 0 if event else number)
            self._usage.catch_up()

    def _forget(self, thread: int) -> None:
        del self._pauses[thread]
        if thread in self._memories:
            os.close(self._memories.pop(thread))

    def _take_call(self, thread: int) -> None:
        if self._ptrace(_SYSCALL_INFO, thread, len(self._info), self._info) <= 0:
            self._fail_unless_gone(thread, "its system calls cannot be read, which needs Linux 5.3")
            return
        *arguments, index = struct.unpack_from("6QI", self._info, 32)
        try:
            for use, at, has_folder in SYSCALLS[NAMES[index]].uses:
                if use is Use.OPAQUE:
                    raise Incomplete(f"it used {NAMES[index]}")
                if use in (Use.CONNECT, Use.BIND):
                    self._take_address(thread, use, self._read(thread, arguments[at], min(arguments[at + 1], 128)))
                elif use is Use.LIST:
                    self._take_listing(thread, arguments[at])
                elif arguments[at]:
                    self._take_path(thread, use, arguments, at, has_folder)
        except Incomplete as error:
            self.problem = str(error)
        except (OSError, ValueError, OverflowError, IndexError, struct.error) as error:
            self._fail_unless_gone(thread, f"a system call cannot be read: {error}")

    def _fail_unless_gone(self, thread: int, problem: str) -> None:
        """A thread that was killed during its stop never makes the call."""
        if self._ptrace(_SYSCALL_INFO, thread, len(self._info), self._info) > 0 or ctypes.get_errno() != errno.ESRCH:
            self.problem = problem

    def _take_path(self, thread: int, use: Use, arguments: list[int], at: int, has_folder: bool) -> None:
        text, is_whole, _ = self._read(thread, arguments[at], _SHORT_PATH_BYTES).partition(b"\0")
        path = os.fsdecode(text if is_whole else self._read(thread, arguments[at], _PATH_BYTES).partition(b"\0")[0])
        if path in (PAUSE_MARK, RESUME_MARK):
            return self._pauses.update({thread: 1 if path == PAUSE_MARK else -1})
        if self._pauses.get(thread, 0) > 0 or not path:
            return None
        if not path.startswith("/"):
            descriptor = ctypes.c_int(arguments[at - 1]).value if has_folder else _WORKING_FOLDER
            link = f"/proc/{thread}/cwd" if descriptor == _WORKING_FOLDER else f"/proc/{thread}/fd/{descriptor}"
            path = os.path.join(os.readlink(link), path)
        if use is Use.MOVE:
            return self._usage.moves(path)
        if use in _INTENTS:
            return self._usage.access(path, _INTENTS[use])
        flags = arguments[at + 1]
        if use is Use.OPEN_HOW:
            (flags,) = struct.unpack("Q", self._read(thread, flags, 8))
        if flags & (_O_PATH | _O_TMPFILE):
            return self._usage.access(path, READ)
        return self._usage.access(path, _intent(flags), opens=True)

    def _take_listing(self, thread: int, descriptor: int) -> None:
        if self._pauses[thread] <= 0:
            self._usage.lists(os.readlink(f"/proc/{thread}/fd/{descriptor}"))

    def _take_address(self, thread: int, use: Use, data: bytes) -> None:
        (family,) = struct.unpack_from("H", data)
        address: str | tuple[str, int]
        if family == socket.AF_UNIX:
            name = os.fsdecode(data[2:])
            address = name if name[:1] in ("\0", "") else name.partition("\0")[0]
            if address[:1] not in ("\0", "/", ""):
                address = os.path.join(os.readlink(f"/proc/{thread}/cwd"), address)
        elif family in (socket.AF_INET, socket.AF_INET6):
            host = data[4:8] if family == socket.AF_INET else data[8:24]
            address = socket.inet_ntop(family, host), struct.unpack_from("!H", data, 2)[0]
        else:
            return
        (self._usage.connects if use is Use.CONNECT else self._usage.binds)(address)

    def _read(self, thread: int, address: int, size: int) -> bytes:
        if thread not in self._memories:
            self._memories[thread] = os.open(f"/proc/{thread}/mem", os.O_RDONLY)
        return os.pread(self._memories[thread], size, address)


def _intent(flags: int) -> int:
    if not flags & (os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC):
        return READ
    if flags & os.O_TRUNC:
        return REPLACED
    return APPENDED if flags & (os.O_APPEND | os.O_RDWR) == os.O_APPEND else WRITTEN
