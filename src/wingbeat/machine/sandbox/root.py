"""Builds the root file system of a project's sandbox from an allow list."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from typing import Any

from ..system import kernel
from . import layout
from .layout import is_below
from .network import resolver_configuration
from .trust import linked_stores

_LINKS = {
    "/var/run": "/run",
    "/var/tmp": layout.TMP,
    "/dev/ptmx": "pts/ptmx",
    "/dev/fd": "/proc/self/fd",
    **{f"/dev/{name}": f"/proc/self/fd/{number}" for number, name in enumerate(("stdin", "stdout", "stderr"))},
}
_FOLDERS = ("/proc", "/dev/shm", "/dev/pts", layout.PRIVATE)
_GENERATED = "/run/wingbeat/etc"


def enter(root: str, mounts: list[list[Any]], hidden: list[str]) -> list[str]:
    """Make the sandbox this process's root. It must be process 1, with a mount namespace of its own.

    `root` is an existing folder to build in. `mounts` are source, target and whether it is writable. A source that
    does not exist or has a symbolic link in its path is skipped: a task could have made that link. `hidden` paths are
    empty, apart from the mounts below them. Returns the topmost mounts below `layout.OWN`."""
    kernel.mount("none", "/", kernel.RECURSIVE | kernel.SLAVE)  # An automounter mounts in the host's namespace.
    system = [[x, x, False] for x in (*layout.SYSTEM, *linked_stores())]
    system += [[f"/dev/{x}", f"/dev/{x}", True] for x in layout.DEVICES]
    binds = {target: (source, writable) for source, target, writable in (*system, *mounts) if _is_plain(source)}
    empty = {"/", *layout.OWN}
    for path in hidden:
        aliases = [
            target + path[len(source) :]
            for target, (source, _) in binds.items()
            if path != source and is_below(path, source)
        ]
        if os.path.isdir(path):
            above_mounts = [path] if any(is_below(target, path) for target in binds) else []
            empty |= {*above_mounts, *aliases} - binds.keys()
        elif os.path.exists(path):
            binds |= dict.fromkeys(aliases, (os.devnull, False))
    generated = _generated_files()
    binds |= {path: (f"{root}{_GENERATED}/{number}", False) for number, path in enumerate(generated)}
    links = {path: os.readlink(path) for path in layout.SYSTEM if os.path.islink(path)}
    binds = {target: bind for target, bind in binds.items() if not any(is_below(target, link) for link in links)}
    links |= {link: to for link, to in _LINKS.items() if not any(is_below(target, link) for target in binds)}

    targets = sorted({*empty, *binds})
    for target in targets:
        if target not in empty:
            _bind(*binds[target], root + target)
        elif target == "/" or _is_plain(root + target):
            kernel.mount_new("tmpfs", root + target, "mode=755")
            if target == "/":
                kernel.mount("none", root, kernel.UNBINDABLE)  # A shared folder may contain it.
                os.makedirs(root + _GENERATED)
                kernel.mount_new("tmpfs", root + _GENERATED, "mode=755")
                for path, text in generated.items():
                    with open(binds[path][0], "w") as file:
                        file.write(text)
            # Before anything is bound below, so that nothing is created on the host.
            deeper = tuple(f"{each}/" for each in empty if each != target and is_below(each, target))
            for below in (*targets, *_FOLDERS, *links):
                if below != target and is_below(below, target) and not below.startswith(deeper):
                    _create(root + below, binds.get(below, ("/",))[0], links.get(below, ""))
    kernel.mount_new("proc", root + "/proc")
    for target in {*empty, _GENERATED} - {layout.HOME, layout.TMP}:
        if os.path.ismount(root + target):
            kernel.set_read_only(root + target, recursive=False)
    kernel.mount("none", root, kernel.PRIVATE)
    kernel.change_root(root)
    return list(_topmost(x for x in targets if x not in layout.OWN and any(is_below(x, own) for own in layout.OWN)))


def _is_plain(path: str) -> bool:
    return os.path.exists(path) and os.path.realpath(path) == path


def _create(path: str, like: str, link: str) -> None:
    with contextlib.suppress(FileExistsError, NotADirectoryError):
        os.makedirs(os.path.dirname(path), exist_ok=True)
        if link:
            os.symlink(link, path)
        elif os.path.isdir(like):
            os.mkdir(path)
        else:
            os.mknod(path)


def _bind(source: str, writable: bool, target: str) -> None:
    with contextlib.ExitStack() as stack:
        handles = []
        for path in (source, target):
            try:
                descriptor = os.open(path, os.O_PATH)
            except (FileNotFoundError, NotADirectoryError):
                return
            stack.callback(os.close, descriptor)
            handles.append(f"/proc/self/fd/{descriptor}")
            if os.readlink(handles[-1]) != path:
                return
        tree = kernel.clone_mount(handles[0])
        if not writable:
            kernel.set_read_only(f"/proc/self/fd/{tree}")
        kernel.attach_mount(tree, handles[1])


def _topmost(paths: Iterator[str]) -> Iterator[str]:
    found: list[str] = []
    for path in paths:
        if not any(is_below(path, each) for each in found):
            found.append(path)
            yield path


def _generated_files() -> dict[str, str]:
    """By the path that a link in /etc leads to."""
    files = {
        "/etc/passwd": f"{layout.USER}:x:{layout.USER_ID}:{layout.USER_ID}::{layout.HOME}:/bin/sh\n",
        "/etc/group": f"{layout.USER}:x:{layout.USER_ID}:\n",
        "/etc/hosts": "",
    }
    files = {path: added + _read(path) for path, added in files.items()}
    files["/etc/resolv.conf"] = resolver_configuration(_read("/etc/resolv.conf"))
    return {os.path.realpath(path): text for path, text in files.items()}


def _read(path: str) -> str:
    with contextlib.suppress(OSError), open(path, errors="replace") as file:
        return file.read()
    return ""
