"""Files and folders that one process tree sees and nothing else does, at paths where this computer has none.

Secrets are mounted at a path that is written in the code of tasks, and so are files that an image brings. So the
process gets a view of the file system of its own (a mount namespace) with them in it, before it runs anything of the
user's. Secrets are in memory only, and all of it goes with the last process of the tree.

Standard library only: loaded by the zygote, see there, and run by it in the child. Needs Linux, and for users other
than root a kernel that lets them make namespaces. Numbers are from <linux/sched.h>, <linux/mount.h> and <asm/unistd.h>.
"""

from __future__ import annotations

import contextlib
import ctypes
import glob
import os
import shutil
import sys
from collections.abc import Iterable
from typing import Any

_NEW_MOUNTS, _NEW_USER = 0x00020000, 0x10000000
_BIND, _MOVE, _RECURSIVE, _UNBINDABLE, _PRIVATE = 0x1000, 0x2000, 0x4000, 0x20000, 0x40000
_DETACH = 2
_CAPABILITY_VERSION = 0x20080522
_PIVOT_ROOT = {"x86_64": 155, "aarch64": 41}

_RESTRICTIONS = (
    # A sysctl, the value that blocks user namespaces, and one that allows them.
    ("kernel.apparmor_restrict_unprivileged_userns", "1", "0"),
    ("kernel.unprivileged_userns_clone", "0", "1"),
    ("user.max_user_namespaces", "0", "15000"),
)


def explain(problem: str) -> str:
    """A failure to create a namespace, with the remedy if a sysctl restricts them."""
    for name, blocking, allowing in _RESTRICTIONS:
        with contextlib.suppress(OSError), open("/proc/sys/" + name.replace(".", "/")) as file:
            if file.read().strip() == blocking:
                return (
                    f"{problem}; this host restricts user namespaces: allow them with "
                    f"`sudo sysctl -w {name}={allowing}` and restart the server (see docs/operations/hosts.md)"
                )
    return problem


def _check(result: int, what: str) -> None:
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{what}: {os.strerror(number)}")


def enter(
    scratch: str, *, files: tuple[str, dict[str, bytes]] | None = None, folders: Iterable[tuple[str, str]] = ()
) -> None:
    """Give this process, and all that it starts, a view of its own, for good. One thread only. Raises OSError.

    `folders` are pairs: one that is there, and the absolute path that it is seen at as well. `files` are an absolute
    folder and what it holds, and nothing else, in memory: contents by the paths below it. `scratch` is a folder to
    build in, made if need be.

    A pair without a source is a private, writable folder, kept on disk in `scratch`. It hides what the host has at that
    path, except what the process needs to run and the source of any pair without a target."""
    libc = ctypes.CDLL(None, use_errno=True)
    if not hasattr(libc, "unshare"):
        raise OSError(0, "mount namespaces need Linux")
    work = os.getcwd()

    def mount(source: str, target: str, kind: str = "", flags: int = 0, options: str = "") -> None:
        words = [os.fsencode(word) or None for word in (source, target, kind, options)]
        _check(libc.mount(words[0], words[1], words[2], ctypes.c_ulong(flags), words[3]), f"mounting {target}")

    user, group = os.getuid(), os.getgid()
    _check(libc.unshare(_NEW_MOUNTS | (_NEW_USER if user else 0)), "creating a mount namespace")
    if user:
        for name, text in (("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1")):
            with open(f"/proc/self/{name}", "w") as file:
                file.write(text)
    mount("none", "/", flags=_RECURSIVE | _PRIVATE)
    pairs = list(folders)
    folders = [(source, target) for source, target in pairs if source and target]
    targets = [target for _, target in folders] + ([files[0]] if files else [])
    missing: dict[str, list[str]] = {}
    for target in targets:
        if not os.path.isdir(target):
            missing.setdefault(_deepest(target), []).append(target)
    for above, paths in missing.items():
        _make_room(libc, mount, above, paths, scratch)
    for source, target in folders:
        mount(source, target, flags=_BIND | _RECURSIVE)
    needed = [scratch, *targets, *(source for source, target in pairs if not target)]
    for number, target in enumerate(sorted(target for source, target in pairs if not source)):
        _make_private(libc, mount, os.path.realpath(target), os.path.join(scratch, str(number)), needed, targets)
    if files:
        folder, contents = files
        mount("tmpfs", folder, "tmpfs", options="mode=0700,size=64m")
        for name, content in contents.items():
            path = os.path.join(folder, name)
            os.makedirs(os.path.dirname(path), mode=0o700, exist_ok=True)
            handle = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
            with open(handle, "wb") as opened:
                opened.write(content)
    os.chdir(work)


def hide(hidden: list[str], visible: list[str]) -> None:
    """After `enter`: cover the `hidden` files and folders, except for the `visible` folders. Raises OSError."""
    libc = ctypes.CDLL(None, use_errno=True)

    def mount(source: str, target: str, kind: bytes | None, flags: int, options: bytes | None = None) -> None:
        result = libc.mount(os.fsencode(source), os.fsencode(target), kind, ctypes.c_ulong(flags), options)
        _check(result, f"mounting {target}")

    work = os.getcwd()
    handles = {path: os.open(path, os.O_RDONLY) for path in visible if os.path.isdir(path)}
    for path in hidden:
        if os.path.isdir(path):
            mount("tmpfs", path, b"tmpfs", 0, b"mode=0700,size=1m")
        elif os.path.exists(path):
            mount(os.devnull, path, None, _BIND)
    for path, handle in handles.items():
        os.makedirs(path, exist_ok=True)
        mount(f"/proc/self/fd/{handle}", path, None, _BIND | _RECURSIVE)
        os.close(handle)
    os.chdir(work)  # The old working folder leads back through `..`.
    if os.getuid():
        # A fork keeps the capabilities of its new user namespace, with which it could unmount all of this.
        header, nothing = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION, 0), (ctypes.c_uint32 * 6)()
        _check(libc.capset(header, nothing), "dropping capabilities")


def in_other_user_namespace(pid: int) -> bool:
    """Whether the process may be one that `enter` has confined. True if it is gone."""
    try:
        return os.readlink(f"/proc/{pid}/ns/user") != os.readlink("/proc/self/ns/user")
    except OSError:
        return True


def _deepest(path: str) -> str:
    """The deepest folder above it that is there."""
    while not os.path.isdir(path):
        path = os.path.dirname(path)
    return path


def _entries(folder: str) -> list[os.DirEntry[str]]:
    try:
        return list(os.scandir(folder))
    except PermissionError:
        return []


def _is_within(path: str, folder: str) -> bool:
    return os.path.join(path, "").startswith(os.path.join(folder, ""))


def _make_private(libc: Any, mount: Any, folder: str, own: str, needed: list[str], images: list[str]) -> None:
    """Put `own` in the place of `folder`. Entries that lead to a `needed` path stay, as do the files of `images`."""
    os.makedirs(own)
    mount(own, own, flags=_BIND)
    if not os.path.isdir(folder):
        above = _deepest(folder)
        _replace(libc, mount, above, _entries(above), [folder], own)
        return
    kept = _entries(folder)
    if any(_is_within(folder, image) for image in images):
        # Copied, because a download may overwrite one.
        for entry in [entry for entry in kept if entry.is_file()]:
            shutil.copy(entry.path, own)
            os.chmod(os.path.join(own, entry.name), entry.stat().st_mode | 0o200)
            kept.remove(entry)
    else:
        paths = [*needed, __file__, sys.executable, sys.base_prefix, *filter(os.path.isabs, sys.path)]
        paths += glob.glob(os.path.join(glob.escape(folder), "wb-*"))  # TMPDIR and sockets
        if folder == os.path.realpath(os.path.expanduser("~")):
            paths += glob.glob(os.path.join(glob.escape(folder), ".*"))  # configuration and caches
        paths += [os.path.realpath(path) for path in paths]
        kept = [entry for entry in kept if any(_is_within(path, entry.path) for path in paths)]
    _replace(libc, mount, folder, kept, [], own)


def _make_room(libc: Any, mount: Any, above: str, paths: list[str], scratch: str) -> None:
    """Make `paths` be there, without a trace on the disk: the folder `above` them is made anew, in memory, with all
    that it has."""
    os.makedirs(scratch, mode=0o700, exist_ok=True)
    mount("tmpfs", scratch, "tmpfs", options="mode=0755")
    _replace(libc, mount, above, _entries(above), paths, scratch)


def _replace(
    libc: Any, mount: Any, above: str, entries: list[os.DirEntry[str]], paths: list[str], scratch: str
) -> None:
    """Move the mount at `scratch` over the folder `above`, with these of its entries and the new folders `paths`."""
    # Or it would be bound into itself when it lies below `above`.
    mount("none", scratch, flags=_UNBINDABLE)
    for entry in entries:
        there = os.path.join(scratch, entry.name)
        if entry.is_symlink():
            os.symlink(os.readlink(entry.path), there)
            continue
        if entry.is_dir():
            os.mkdir(there)
        else:
            os.close(os.open(there, os.O_CREAT, 0o600))
        with contextlib.suppress(OSError):  # sockets, and what this user may not see
            mount(entry.path, there, flags=_BIND | _RECURSIVE)
    for path in paths:
        os.makedirs(os.path.join(scratch, os.path.relpath(path, above)), exist_ok=True)
    mount("none", scratch, flags=_PRIVATE)
    if above != "/":
        mount(scratch, above, flags=_MOVE)
        return
    # What is mounted on the root is not seen by those whose root it was. The old one ends up below the new, and goes.
    os.chdir(scratch)
    number = _PIVOT_ROOT.get(os.uname().machine)
    if number is None:
        raise OSError(0, f"top-level folders cannot be added on {os.uname().machine}")
    _check(libc.syscall(number, b".", b"."), "changing the root")
    _check(libc.umount2(b".", _DETACH), "unmounting the old root")
    os.chdir("/")


if __name__ == "__main__":
    # `seen.py FOLDER SCRATCH` says why nothing can be seen at that path, if so: in a process of its own, since there is
    # no way back.
    try:
        enter(sys.argv[2], files=(sys.argv[1], {}))
    except OSError as error:
        print(explain(str(error.strerror)))
