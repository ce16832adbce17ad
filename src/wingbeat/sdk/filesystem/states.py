"""The state of a path as a short text, so that what a task saw can be compared with what is there now.

A path that ends in a slash stands for the names in that folder. Standard library only.
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Collection

MISSING, FOLDER, SPECIAL, EMPTY = "-", "folder", "special", "empty"
UNKNOWN = "?"
"""Of a file that changed while it was read. It counts as different from every state."""
HASHED_BYTES = 16 << 20
"""A larger file is known by its size and time."""
SYSTEM_FOLDERS = ("/usr/", "/lib", "/bin/", "/sbin/", "/nix/")
"""Their files are too, because only a package manager changes them."""

Stamp = tuple[int, ...]
"""While a path keeps its stamp, nothing has written to it. Empty for one that is missing."""


def stamp_of(path: str) -> Stamp:
    try:
        status = os.stat(path)
    except (OSError, ValueError):
        return ()
    return status.st_mode, status.st_size, status.st_mtime_ns, status.st_ino, status.st_ctime_ns


def state_of(path: str, stamp: Stamp, ignored: Collection[str] = ()) -> str:
    """`stamp` is from before the moment that the state is wanted for. A folder's `ignored` names do not count."""
    if not stamp:
        return MISSING
    mode, size, modified, inode, _ = stamp
    if stat.S_ISDIR(mode) and not path.endswith("/"):
        return FOLDER
    if stat.S_ISREG(mode) and size == 0:
        return EMPTY
    if stat.S_ISREG(mode) and (size > HASHED_BYTES or path.startswith(SYSTEM_FOLDERS)):
        return f"{size} {modified} {inode}"
    if not (stat.S_ISREG(mode) or stat.S_ISDIR(mode)):
        return SPECIAL
    try:
        content = _names(path, ignored) if stat.S_ISDIR(mode) else _content(path)
    except OSError:
        return "unreadable"
    return hashlib.blake2s(content, digest_size=12).hexdigest() if stamp_of(path) == stamp else UNKNOWN


def _names(folder: str, ignored: Collection[str]) -> bytes:
    return os.fsencode("/".join(sorted(set(os.listdir(folder)).difference(ignored, ["__pycache__"]))))


def _content(path: str) -> bytes:
    with open(path, "rb", buffering=0) as file:
        return file.readall()
