"""A mount namespace for one process tree, with files and folders at paths that the host does not have.

Secrets are mounted at a path that is written in the code of tasks, and so are files that an image brings. So the
process gets a view of the file system of its own (a mount namespace) with them in it, before it runs anything of the
user's. Secrets are in memory only, and all of it goes with the last process of the tree.

Standard library only: loaded by the zygote, see there, and run by it in the child. Needs Linux, and for users other
than root a kernel that lets them make namespaces.
"""

from __future__ import annotations

import contextlib
import glob
import os
import shutil
import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING or __package__:
    from . import kernel
else:  # Run by its path.
    sys.path.append(os.path.dirname(__file__))
    import kernel

AT_THE_TOP = "/wingbeat-trial"
"""A path that does not exist: if a folder can be mounted there, it can be mounted anywhere."""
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


def mount_problem(folder: str, scratch: str) -> str:
    """Why `folder` cannot be mounted in a private namespace; empty if it can. It tries, in a folder below `scratch`."""
    import subprocess
    import tempfile

    with tempfile.TemporaryDirectory(dir=scratch) as own:
        trial = subprocess.run([sys.executable, "-I", __file__, folder, f"{own}/view"], stdout=subprocess.PIPE)
    return trial.stdout.decode().strip() or ("the check could not be run" if trial.returncode else "")


def enter(
    scratch: str, *, files: tuple[str, dict[str, bytes]] | None = None, folders: Iterable[tuple[str, str]] = ()
) -> None:
    """Give this process, and all that it starts, a view of its own, for good. One thread only. Raises OSError.

    `folders` are pairs: one that is there, and the absolute path that it is seen at as well. `files` are an absolute
    folder and what it holds, and nothing else, in memory: contents by the paths below it. `scratch` is a folder to
    build in, made if need be.

    A pair without a source is a private, writable folder, kept on disk in `scratch`. It hides what the host has at that
    path, except what the process needs to run and the source of any pair without a target."""
    work = os.getcwd()
    if os.getuid():
        kernel.new_user_namespace(kernel.MOUNT, os.getuid(), os.getgid())
    else:
        kernel.unshare(kernel.MOUNT)
    kernel.mount("none", "/", kernel.RECURSIVE | kernel.SLAVE)  # An automounter mounts in the host's namespace.
    pairs = list(folders)
    folders = [(source, target) for source, target in pairs if source and target]
    targets = [target for _, target in folders] + ([files[0]] if files else [])
    missing: dict[str, list[str]] = {}
    for target in targets:
        if not os.path.isdir(target):
            missing.setdefault(_deepest(target), []).append(target)
    for above, paths in missing.items():
        _make_room(above, paths, scratch)
    for source, target in folders:
        kernel.mount(source, target)
    needed = [scratch, *targets, *(source for source, target in pairs if not target)]
    for number, target in enumerate(sorted(target for source, target in pairs if not source)):
        _make_private(os.path.realpath(target), os.path.join(scratch, str(number)), needed, targets)
    if files:
        folder, contents = files
        kernel.mount_new("tmpfs", folder, "mode=0700,size=64m")
        for name, content in contents.items():
            path = os.path.join(folder, name)
            os.makedirs(os.path.dirname(path), mode=0o700, exist_ok=True)
            handle = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
            with open(handle, "wb") as opened:
                opened.write(content)
    os.chdir(work)


def hide(hidden: list[str], visible: list[str]) -> None:
    """After `enter`: cover the `hidden` files and folders, except for the `visible` folders. Raises OSError."""
    work = os.getcwd()
    handles = {path: os.open(path, os.O_RDONLY) for path in visible if os.path.isdir(path)}
    for path in hidden:
        if os.path.isdir(path):
            kernel.mount_new("tmpfs", path, "mode=0700,size=1m")
        elif os.path.exists(path):
            kernel.mount(os.devnull, path)
    for path, handle in handles.items():
        os.makedirs(path, exist_ok=True)
        kernel.mount(f"/proc/self/fd/{handle}", path)
        os.close(handle)
    os.chdir(work)  # The old working folder leads back through `..`.
    if os.getuid():
        # A fork keeps the capabilities of its new user namespace, with which it could unmount all of this.
        kernel.set_capabilities(0)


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


def _make_private(folder: str, own: str, needed: list[str], images: list[str]) -> None:
    """Put `own` in the place of `folder`. Entries that lead to a `needed` path stay, as do the files of `images`."""
    os.makedirs(own)
    kernel.mount(own, own, kernel.BIND)
    if not os.path.isdir(folder):
        above = _deepest(folder)
        _replace(above, _entries(above), [folder], own)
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
    _replace(folder, kept, [], own)


def _make_room(above: str, paths: list[str], scratch: str) -> None:
    """Make `paths` be there, without a trace on the disk: the folder `above` them is made anew, in memory, with all
    that it has."""
    os.makedirs(scratch, mode=0o700, exist_ok=True)
    kernel.mount_new("tmpfs", scratch, "mode=0755")
    _replace(above, _entries(above), paths, scratch)


def _replace(above: str, entries: list[os.DirEntry[str]], paths: list[str], scratch: str) -> None:
    """Move the mount at `scratch` over the folder `above`, with these of its entries and the new folders `paths`."""
    # Or it would be bound into itself when it lies below `above`.
    kernel.mount("none", scratch, kernel.UNBINDABLE)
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
            kernel.mount(entry.path, there)
    for path in paths:
        os.makedirs(os.path.join(scratch, os.path.relpath(path, above)), exist_ok=True)
    kernel.mount("none", scratch, kernel.PRIVATE)
    if above == "/":
        kernel.change_root(scratch)  # A process does not see what is mounted over its root.
    else:
        kernel.mount(scratch, above, kernel.MOVE)


if __name__ == "__main__":
    # `mount_namespace.py FOLDER SCRATCH` prints why FOLDER cannot be mounted, if so. It needs a process of its own,
    # because it cannot leave the namespace.
    os.chdir("/")  # `enter` returns to the working directory, which the caller may be unable to read.
    try:
        enter(sys.argv[2], files=(sys.argv[1], {}))
    except OSError as error:
        print(explain(str(error.strerror)))
