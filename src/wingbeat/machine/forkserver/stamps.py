"""Noticing that code on disk has changed since it was imported."""

from __future__ import annotations

import os
import stat
import sys
import zlib
from collections.abc import Iterable, Mapping

from ...sdk.runtime.unobserved import unobserved

_SITES = ("site-packages", "dist-packages")


def site_folders() -> list[str]:
    return [entry for entry in sys.path if entry.endswith(_SITES)]


def module_file(module: object) -> str:
    """Empty if it has none. Does not trigger a lazy module."""
    try:
        return str(object.__getattribute__(module, "__dict__").get("__file__") or "")
    except AttributeError:
        return ""


def is_lazy(module: object) -> bool:
    """Whether it is a stand-in that is imported on first use, such as the SDK's for pandas."""
    if type(module).__name__ != "_LazyModule" or type(module).__module__ != "importlib.util":
        return False
    # Newer Pythons change its class after the import, and older ones before.
    return not object.__getattribute__(module, "__spec__").loader_state.get("is_loading")


@unobserved()
def stamp(path: str) -> int:
    """Changes when a file is written or a package is installed. For other folders, which may also receive data files,
    it changes when an importable name comes or goes."""
    try:
        found = os.stat(path)
        if not stat.S_ISDIR(found.st_mode) or path.endswith(_SITES):
            return found.st_mtime_ns + found.st_size + found.st_ino
        names = (name for name in os.listdir(path) if name.endswith((".py", ".so")) or name.isidentifier())
        return zlib.crc32(os.fsencode(" ".join(sorted(set(names) - {"__pycache__"}))))
    except OSError:
        return 0


def stamps_of(paths: Iterable[str]) -> dict[str, int]:
    return {path: stamp(path) for path in paths}


def changed(stamps: Mapping[str, int]) -> bool:
    return any(stamp(path) != before for path, before in stamps.items())


def content_stamp(path: str) -> int:
    """Like `stamp`, but equal for a copy. A folder counts by its existence, or with a trailing slash by its names."""
    try:
        if path.endswith("/"):
            return zlib.crc32(os.fsencode(" ".join(sorted(os.listdir(path))))) + 1
        found = os.stat(path)
        return found.st_mtime_ns + found.st_size if stat.S_ISREG(found.st_mode) else 1
    except (OSError, ValueError):
        return 0
