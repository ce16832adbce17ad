"""Describes the installed distributions. Tasks and the server share this code, so that their descriptions compare."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import re
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote

from .unobserved import unobserved

SDK = frozenset({"flyte", "wingbeat", "wingbeat_client", "_wingbeat"})
"""The distributions and top-level modules that never count."""
SITES = ("site-packages", "dist-packages")
UNKNOWN = "?"
"""Stands for a version or digest that has changed while the task ran. It equals none."""
MAX_FILES = 2000
MAX_FILE_BYTES = 64 << 20
_FOLDER = re.compile(r"([\w.]+)-(\d[^-]*)(?:-py[\d.]+)?\.(?:dist|egg)-info")
_HASHED_FILE = re.compile(rb"\n((\w+)(?:/|\.py\b|\.(?:[\w-]+\.)?so\b|[\w.-]*\.pth\b|\.libs/)[^\n,]*,sha[^,]+)")
"""A line of RECORD, without scripts and metadata, which differ between two installations of one wheel."""


class Distribution(NamedTuple):
    name: str
    state: str
    """Its version, a space, and a digest of its files."""
    modules: frozenset[str]
    """Its top-level modules."""
    folder: str
    """Of its metadata."""
    project: str
    """For an editable installation, the folder of its sources, with a trailing slash."""


def normalized(name: str) -> str:
    return re.sub(r"[-_.]+", "_", name).lower()


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]


def stamp(path: str) -> tuple[int, ...]:
    """Changes with the file, or with the names in the folder. It begins with the time of that change, in ns."""
    try:
        found = os.stat(path)  # noqa: PTH116 (a Path costs more than the call)
    except (OSError, ValueError):
        return (0,)
    return found.st_ctime_ns, found.st_mtime_ns, found.st_size, found.st_ino


def read_or_empty(path: str) -> bytes:
    try:
        return Path(path).read_bytes()
    except OSError:
        return b""


@unobserved()
def scan(sites: Iterable[str], read: Callable[[str], bytes] = read_or_empty) -> dict[str, Distribution]:
    """By name. An earlier folder hides a later one, as on `sys.path`."""
    found: dict[str, Distribution] = {}
    for site in sites:
        with contextlib.suppress(OSError):
            for entry in sorted(os.listdir(site)):  # noqa: PTH208
                named = _FOLDER.fullmatch(entry)
                if named and (name := normalized(named[1])) not in found:
                    found[name] = _describe(name, named[2], f"{site}/{entry}", read)
    return found


def _describe(name: str, version: str, folder: str, read: Callable[[str], bytes]) -> Distribution:
    record = read(f"{folder}/RECORD")
    files = _HASHED_FILE.findall(b"\n" + record)
    project = _project(read(f"{folder}/direct_url.json")) if b"direct_url.json" in record else ""
    modules = {module for _, module in files}
    if project or not record:
        modules.update(read(f"{folder}/top_level.txt").split())
    content = digest(b"\n".join(sorted(line for line, _ in files)))
    return Distribution(name, f"{version} {content[:8]}", frozenset(map(os.fsdecode, modules)), folder, project)


def _project(direct_url: bytes) -> str:
    with contextlib.suppress(ValueError, LookupError, TypeError, AttributeError, RecursionError):
        origin = json.loads(direct_url)
        if origin["dir_info"]["editable"]:
            return str(unquote(origin["url"].removeprefix("file://")).rstrip("/") + "/")
    return ""
