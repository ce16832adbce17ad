"""The walls around the commands of an image, made with bubblewrap: they write the environment and its files only.

The root is the image's own tree of files. This computer's programs and libraries are laid over it read-only, the
environment stands at `/opt/venv` as in the SDK's images, and what a command writes below `/root`, `/home`, `/opt` or a
folder of its own at the top lands in the tree. Everything here but `works` and `tidy` only reads.
"""

from __future__ import annotations

import contextlib
import os
import platform
import shutil
import subprocess
from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path

from wingbeat.machine.sandbox import bubblewrap, layout
from wingbeat.machine.sandbox.bubblewrap import Entry
from wingbeat.machine.system.mount_namespace import explain

VENV = "/opt/venv"
PROGRAMS = "/run/wingbeat/bin"
_TREE = frozenset({"root", "home", "opt", "srv", "mnt", "media", "app", "workspace", "data"})
"""Top-level folders that are the image's own, whatever this computer has in them."""
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "SETGID", "SETUID")
"""What root keeps in the sandbox: of what root in a container has, that which concerns files and processes. With the
power to mount, everything that is read-only could be made writable again."""
OVERRIDE = ("--cap-add", "CAP_DAC_OVERRIDE")
"""Lets any user edit their own write-protected files, as root can."""
SYSTEM = frozenset(path.split("/")[1] for path in layout.SYSTEM)
_NEVER = frozenset({"proc", "dev", "sys", "run", "tmp", "boot", "lost+found"})


@lru_cache(maxsize=1)
def works() -> str:
    """Why there can be no sandbox here; empty when there can."""
    if platform.system() != "Linux":
        return "bubblewrap needs Linux"
    if shutil.which("bwrap") is None:
        return "bubblewrap is not installed (apt-get install bubblewrap)"
    try:
        done = subprocess.run(
            ["bwrap", "--unshare-pid", "--ro-bind", "/", "/", "--proc", "/proc", "--dev", "/dev", "true"],
            capture_output=True,
            text=True,
            timeout=30,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"bubblewrap does not run: {error}"
    if done.returncode == 0:
        return ""
    return explain(f"the kernel does not allow it: {' '.join(done.stderr.split())[:200]}")


def host_entries(root: Path = Path("/")) -> list[tuple[str, str]]:
    """The top-level entries of this computer that are laid over the tree: name, and target where it is a link."""
    entries = []
    for entry in sorted(root.iterdir()):
        if entry.name in _TREE or entry.name in _NEVER:
            continue
        if entry.is_symlink():
            entries.append((entry.name, str(entry.readlink())))
        elif entry.is_dir():
            entries.append((entry.name, ""))
    return entries


def minimal(visible: Sequence[Path]) -> list[str]:
    """The words before a command that can read the system's folders and `visible`, and has no other access."""
    others = sorted({x for x in visible if x != x.parent and not any(map(x.is_relative_to, layout.SYSTEM))})
    mounts = [*bubblewrap.mirror(layout.SYSTEM), *(Entry("ro-bind-try", path, path) for path in others)]
    return [*bubblewrap.command([*mounts, Entry("proc", "/proc")], "--cap-drop", "ALL", unshare="all"), "--"]


def etc_entries() -> list[tuple[str, str]]:
    """The same of /etc, with its files."""
    return [(entry.name, str(entry.readlink()) if entry.is_symlink() else "") for entry in Path("/etc").iterdir()]


def _resolver_files(entries: Sequence[tuple[str, str]]) -> list[tuple[Path, Path]]:
    """Sources and mount points that keep /etc/resolv.conf and /etc/hosts readable where they link out of `entries`: to
    /run with systemd-resolved and NetworkManager, to /mnt on WSL."""
    shown = {name for name, _ in entries}
    mounts = []
    for file in (Path("/etc/resolv.conf"), Path("/etc/hosts")):
        target = file
        while file.exists() and target.is_symlink() and target.parts[1] in shown:
            target = target.parent / target.readlink()
            target = target.parent.resolve() / target.name
        if target != file and target.parts[1] not in shown:
            mounts.append((file.resolve(), target))
    return mounts


def arguments(
    *,
    entries: Sequence[tuple[str, str]],
    tree: Path,
    environment: Path,
    visible: Sequence[Path],
    folder: str,
    hidden: Sequence[Path] = (),
    secrets: Sequence[tuple[str, int]] = (),
    etc: Sequence[tuple[str, str]] = (),
    root: bool = False,
    writable: Sequence[Path] = (),
    programs: Sequence[Path] = (),
    override: bool = False,
    conda_prefix: str = "",
) -> list[str]:
    """Of bwrap, up to the command. `visible` are read-only where they lie (the Python that the environment is made
    of), `hidden` are empty (the data folder, where an entry would show it), `folder` is the working folder. `secrets`
    are files below /etc: path and the descriptor that holds the value; `etc` is what else is there. `root` tells
    whether root runs it. `writable` are further folders that it may change. With `override`, it may edit
    write-protected files. `programs` appear in `PROGRAMS`, and the environment also at `conda_prefix`."""
    options = ["--new-session", "--as-pid-1", "--chdir", folder]  # As process 1, it takes all others with it.
    if root:
        options += ["--cap-drop", "ALL", *(word for name in _CAPABILITIES for word in ("--cap-add", f"CAP_{name}"))]
    elif override:
        options += OVERRIDE
    mounts = [Entry("bind", "/", tree)]
    over = [(f"/{name}", link) for name, link in entries if name != "etc" or not secrets]
    if secrets:
        # Nothing can be added to a folder that is bound read-only, so /etc is put together in memory.
        mounts.append(Entry("tmpfs", "/etc"))
        over += [(f"/etc/{name}", link) for name, link in etc]
    mounts += [Entry("symlink", path, link) if link else Entry("ro-bind", path, path) for path, link in over]
    mounts += [Entry("proc", "/proc"), Entry("dev", "/dev"), Entry("tmpfs", "/tmp"), Entry("tmpfs", "/run")]
    mounts += [Entry("ro-bind", target, source) for source, target in _resolver_files(entries)]
    mounts += [Entry("ro-bind", f"{PROGRAMS}/{program.name}", program) for program in programs]
    mounts += bubblewrap.mirror(["/proc/sys"])  # Root could set the kernel's parameters, whatever else it may not.
    for path in sorted({*visible, *hidden, *writable}):
        bound = Entry("bind" if path in writable else "ro-bind", path, path)
        mounts.append(Entry("tmpfs", path) if path in hidden else bound)
    # At its own path too: that is what its scripts and links say.
    places = [path for path in (str(environment), VENV, conda_prefix) if path]
    mounts += [Entry("bind", path, environment) for path in places]
    # What is ready, and which files there are, is not for a command to say.
    mounts += [Entry("tmpfs", f"{path}/tree") for path in places]
    mounts += [Entry("file", file, str(descriptor)) for file, descriptor in secrets]
    return bubblewrap.command(mounts, *options, unshare="pid ipc uts", program="bwrap")


def tidy(tree: Path, entries: Sequence[tuple[str, str]], mounted: Sequence[Path]) -> None:
    """Take away the empty mount points that the sandbox left in the tree."""
    for name, target in entries:
        point = tree / name
        if target:
            if point.is_symlink():
                point.unlink()
        else:
            _remove_empty(point, tree)
    for _, link_target in _resolver_files(entries):
        _remove_empty(tree / link_target.relative_to("/"), tree)
    for name in ("proc", "dev", "tmp", "run"):
        _remove_empty(tree / name, tree)
    for path in mounted:
        _remove_empty(tree / str(path).lstrip("/"), tree)


def _remove_empty(path: Path, root: Path) -> None:
    """The folder or file, and the folders above it, while they are empty."""
    if Path(os.path.realpath(path)) != root.resolve() / path.relative_to(root):
        return  # A command has put a link there.
    if path.is_file() and not path.stat().st_size:
        path.unlink()
        path = path.parent
    while path != root and root in path.parents:
        with contextlib.suppress(FileNotFoundError):
            try:
                path.rmdir()
            except (OSError, NotADirectoryError):
                return
        path = path.parent
