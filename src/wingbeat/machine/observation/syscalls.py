"""The system calls that take a path or an address, and the filter that stops a process at them."""

from __future__ import annotations

import enum
import errno
import struct
from typing import NamedTuple

from ..system import seccomp


class Use(enum.Enum):
    OPEN = enum.auto()
    """Its flags are the argument after the path."""
    OPEN_HOW = enum.auto()
    """That argument points to them."""
    LOOK = enum.auto()
    LIST = enum.auto()
    """It takes a descriptor."""
    CHANGE = enum.auto()
    TRUNCATE = enum.auto()
    MOVE = enum.auto()
    """A change after which other paths may lead elsewhere."""
    CONNECT = enum.auto()
    BIND = enum.auto()
    OPAQUE = enum.auto()
    """After it, the observer may not know what a path means."""


class Syscall(NamedTuple):
    numbers: tuple[int | None, int | None]
    """On x86-64 and on arm64."""
    uses: tuple[tuple[Use, int, bool], ...]
    """Each with the index of its argument, and whether the argument before that is the descriptor of its folder."""
    flags: int | None = None
    """The index of an argument with which AT_EMPTY_PATH makes it a plain `fstat`."""


def _plain(*uses: Use) -> tuple[tuple[Use, int, bool], ...]:
    return tuple((use, index, False) for index, use in enumerate(uses))


def _at(*uses: Use) -> tuple[tuple[Use, int, bool], ...]:
    return tuple((use, 2 * index + 1, True) for index, use in enumerate(uses))


SYSCALLS = {
    "openat": Syscall((257, 56), _at(Use.OPEN)),
    "newfstatat": Syscall((262, 79), _at(Use.LOOK), flags=3),
    "statx": Syscall((332, 291), _at(Use.LOOK), flags=2),
    "open": Syscall((2, None), _plain(Use.OPEN)),
    "openat2": Syscall((437, 437), _at(Use.OPEN_HOW)),
    "stat": Syscall((4, None), _plain(Use.LOOK)),
    "lstat": Syscall((6, None), _plain(Use.LOOK)),
    "access": Syscall((21, None), _plain(Use.LOOK)),
    "faccessat": Syscall((269, 48), _at(Use.LOOK)),
    "faccessat2": Syscall((439, 439), _at(Use.LOOK)),
    "readlink": Syscall((89, None), _plain(Use.LOOK)),
    "readlinkat": Syscall((267, 78), _at(Use.LOOK)),
    "chdir": Syscall((80, 49), _plain(Use.LOOK)),
    "execve": Syscall((59, 221), _plain(Use.LOOK)),
    "execveat": Syscall((322, 281), _at(Use.LOOK)),
    "getdents64": Syscall((217, 61), _plain(Use.LIST)),
    "getdents": Syscall((78, None), _plain(Use.LIST)),
    "creat": Syscall((85, None), _plain(Use.TRUNCATE)),
    "truncate": Syscall((76, 45), _plain(Use.TRUNCATE)),
    "mkdir": Syscall((83, None), _plain(Use.CHANGE)),
    "mkdirat": Syscall((258, 34), _at(Use.CHANGE)),
    "mknod": Syscall((133, None), _plain(Use.CHANGE)),
    "mknodat": Syscall((259, 33), _at(Use.CHANGE)),
    "rmdir": Syscall((84, None), _plain(Use.MOVE)),
    "unlink": Syscall((87, None), _plain(Use.MOVE)),
    "unlinkat": Syscall((263, 35), _at(Use.MOVE)),
    "rename": Syscall((82, None), _plain(Use.MOVE, Use.MOVE)),
    "renameat": Syscall((264, 38), _at(Use.MOVE, Use.MOVE)),
    "renameat2": Syscall((316, 276), _at(Use.MOVE, Use.MOVE)),
    "link": Syscall((86, None), _plain(Use.LOOK, Use.CHANGE)),
    "linkat": Syscall((265, 37), _at(Use.LOOK, Use.CHANGE)),
    "symlink": Syscall((88, None), ((Use.MOVE, 1, False),)),
    "symlinkat": Syscall((266, 36), ((Use.MOVE, 2, True),)),
    "connect": Syscall((42, 203), ((Use.CONNECT, 1, False),)),
    "bind": Syscall((49, 200), ((Use.BIND, 1, False),)),
    "mount": Syscall((165, 40), _plain(Use.OPAQUE)),
    "move_mount": Syscall((429, 429), _plain(Use.OPAQUE)),
    "pivot_root": Syscall((155, 41), _plain(Use.OPAQUE)),
    "chroot": Syscall((161, 51), _plain(Use.OPAQUE)),
    "setns": Syscall((308, 268), _plain(Use.OPAQUE)),
    "open_by_handle_at": Syscall((304, 265), _plain(Use.OPAQUE)),
    "a call of another architecture": Syscall((None, None), _plain(Use.OPAQUE)),
}
NAMES = tuple(SYSCALLS)
"""A stop carries the index of its call."""
MACHINES = ("x86_64", "aarch64")
_IO_URING_SETUP = 425
"""It fails, as in most containers, and libraries then use plain calls."""
_X32, _EMPTY_PATH = 0x40000000, 0x1000
_LOAD, _IF_EQUAL, _IF_ANY_BIT, _RETURN = 0x20, 0x15, 0x45, 0x06
_ALLOW, _TRACE, _FAIL = 0x7FFF0000, 0x7FF00000, 0x00050000


def filter_code(machine: str) -> bytes:
    other = (_RETURN, 0, 0, _TRACE | len(NAMES) - 1)
    code = [(_LOAD, 0, 0, 4), (_IF_EQUAL, 1, 0, seccomp.ARCHITECTURES[machine]), other]
    code += [(_LOAD, 0, 0, 0), (_IF_ANY_BIT, 0, 1, _X32), other]
    code += [(_IF_EQUAL, 0, 1, _IO_URING_SETUP), (_RETURN, 0, 0, _FAIL | errno.ENOSYS)]
    for index, call in enumerate(SYSCALLS.values()):
        if (number := call.numbers[MACHINES.index(machine)]) is None:
            continue
        steps = [(_RETURN, 0, 0, _TRACE | index)]
        if call.flags is not None:
            steps[:0] = [(_LOAD, 0, 0, 16 + 8 * call.flags), (_IF_ANY_BIT, 0, 1, _EMPTY_PATH), (_RETURN, 0, 0, _ALLOW)]
        code += [(_IF_EQUAL, 0, len(steps), number), *steps]
    code.append((_RETURN, 0, 0, _ALLOW))
    return b"".join(struct.pack("HBBI", *line) for line in code)
