"""The Linux system calls for namespaces and mounts. All raise OSError. Standard library only, Python 3.10 syntax."""

from __future__ import annotations

import ctypes
import os
import struct
from typing import Any

MOUNT, UTS, IPC, USER, PID, NET = 0x20000, 0x4000000, 0x8000000, 0x10000000, 0x20000000, 0x40000000
"""Namespaces, from <linux/sched.h>."""
BIND, MOVE, RECURSIVE, UNBINDABLE, PRIVATE, SLAVE = 0x1000, 0x2000, 0x4000, 0x20000, 0x40000, 0x80000
_NO_SUID_OR_DEVICES = 0x6
_CWD, _AT_RECURSIVE, _DETACH = -100, 0x8000, 2
_OPEN_TREE, _MOVE_MOUNT, _MOUNT_SETATTR = 428, 429, 442
_PIVOT_ROOT, _KEYCTL = {"x86_64": (155, 250), "aarch64": (41, 219)}.get(os.uname().machine, (-1, -1))
_SYS_ADMIN, _NET_ADMIN = 21, 12
_NO_NEW_PRIVILEGES, _AMBIENT = 38, 47

_libc = ctypes.CDLL(None, use_errno=True)


def _call(what: str, function: str, *arguments: Any) -> int:
    result = int(getattr(_libc, function)(*(ctypes.c_long(x) if isinstance(x, int) else x for x in arguments)))
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{what}: {os.strerror(number)}")
    return result


def unshare(kinds: int) -> None:
    if not hasattr(_libc, "unshare"):
        raise OSError(0, "mount namespaces need Linux")
    _call("creating a mount namespace" if kinds & MOUNT else "creating a namespace", "unshare", kinds)


def join(namespace: int) -> None:
    _call("entering a namespace", "setns", namespace, 0)


def new_user_namespace(kinds: int, user: int, group: int) -> None:
    """Become this user in a new user namespace, which owns the other new namespaces."""
    outer_user, outer_group = os.geteuid(), os.getegid()
    unshare(USER | kinds)
    maps = {"setgroups": "deny", "uid_map": f"{user} {outer_user} 1", "gid_map": f"{group} {outer_group} 1"}
    for name, text in maps.items():
        with open(f"/proc/self/{name}", "w") as file:
            file.write(text)


def keep_capabilities() -> None:
    """Let the programs that this process executes administer its namespaces."""
    set_capabilities(0xFFFFFFFF)
    for capability in (_SYS_ADMIN, _NET_ADMIN):
        _call("keeping capabilities", "prctl", _AMBIENT, 2, capability, 0, 0)


def set_capabilities(mask: int) -> None:
    header = (ctypes.c_uint32 * 2)(0x20080522, 0)
    _call("setting capabilities", "capset", header, (ctypes.c_uint32 * 6)(mask, mask, mask))


def drop_privileges() -> None:
    set_capabilities(0)
    _call("dropping privileges", "prctl", _NO_NEW_PRIVILEGES, 1, 0, 0, 0)


def leave_session_keyring() -> None:
    """It may hold the server's Kerberos tickets. Container runtimes forbid the call, and then there are none."""
    _libc.syscall(ctypes.c_long(_KEYCTL), ctypes.c_long(1), None)


def mount(source: str, target: str, flags: int = BIND | RECURSIVE) -> None:
    _call(f"mounting {target}", "mount", os.fsencode(source), os.fsencode(target), None, flags, None)


def mount_new(kind: str, target: str, options: str = "") -> None:
    flags = 0 if kind == "devpts" else _NO_SUID_OR_DEVICES
    name = kind.encode()
    _call(f"mounting {kind} at {target}", "mount", name, os.fsencode(target), name, flags, options.encode())


def set_read_only(target: str, *, recursive: bool = True) -> None:
    """Also makes it private, because what the host mounts below it later would be writable."""
    attributes = struct.pack("4Q", 1, 0, PRIVATE, 0)
    arguments = (_CWD, os.fsencode(target), _AT_RECURSIVE if recursive else 0, attributes, len(attributes))
    _call(f"making {target} read-only, which needs Linux 5.12", "syscall", _MOUNT_SETATTR, *arguments)


def clone_mount(path: str) -> int:
    """A descriptor for a bind mount of `path` that is not attached anywhere, and through which `..` leads nowhere."""
    return _call(f"opening {path}", "syscall", _OPEN_TREE, _CWD, os.fsencode(path), 1 | os.O_CLOEXEC | _AT_RECURSIVE)


def attach_mount(descriptor: int, target: str) -> None:
    """Closes the descriptor."""
    _call(f"mounting {target}", "syscall", _MOVE_MOUNT, descriptor, b"", _CWD, os.fsencode(target), 0x14)
    os.close(descriptor)


def change_root(path: str) -> None:
    os.chdir(path)
    _call("changing the root", "syscall", _PIVOT_ROOT, b".", b".")
    _call("unmounting the old root", "umount2", b".", _DETACH)
    os.chdir("/")
