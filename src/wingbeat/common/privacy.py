"""Keeps other users of the machine out of what Wingbeat writes outside the data folder, whatever the umask.

An owner shares data through the group's bits, on a path that is closed to others.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import stat
from pathlib import Path

FILE_MODE = 0o660
FOLDER_MODE = 0o770


class OpenToOthers(OSError):
    """Other users can reach a path, and this process cannot change that. The message says what to do."""


def make_folder(path: Path, mode: int = FOLDER_MODE) -> None:
    """Create the folder if it is missing. Unlike with `Path.mkdir`, new parents are closed to others too."""
    if not path.parent.exists():
        make_folder(path.parent)
    path.mkdir(mode=mode, exist_ok=True)


def close_to_others(path: Path) -> None:
    """Remove the access of others from an existing file or folder. If they had any, its group loses its access too,
    since the mode shows no choice to share with that group. Raises OpenToOthers, and other OSErrors."""
    path = path.resolve()
    mode = stat.S_IMODE(path.stat().st_mode)
    if not mode & stat.S_IRWXO:
        return
    if _is_shared(path):
        problem = "other users own it or keep files in it"
        remedy = f"Choose a new path, or have its owner run: chmod o= {shlex.quote(str(path))}"
    else:
        with contextlib.suppress(OSError):
            path.chmod(mode & ~(stat.S_IRWXG | stat.S_IRWXO))
        if not path.stat().st_mode & stat.S_IRWXO:
            return
        problem = "its file system does not let that be changed"
        remedy = "Choose another path, or mount it with umask=077"
    if all(parent.stat().st_mode & stat.S_IXOTH for parent in path.parents):
        raise OpenToOthers(f"{path} is open to all users of this machine, and {problem}. {remedy}")


def _is_shared(path: Path) -> bool:
    """Whether closing it would lock out somebody who has a right to it, as with /tmp. Root could do that."""
    found = path.stat()
    if found.st_uid != os.geteuid() or found.st_mode & stat.S_ISVTX:
        return True
    if not path.is_dir():
        return False
    return any(entry.lstat().st_uid != os.geteuid() for entry in path.iterdir() if entry.name != "lost+found")
