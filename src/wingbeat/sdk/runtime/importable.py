"""Lists the outside modules that a task's subprocess could import. Nothing observes which of them it does import."""

from __future__ import annotations

import contextlib
import itertools
import os
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from .distributions import MAX_FILES, SDK, SITES, read_or_empty

MAX_NAMESPACE_DEPTH = 2
"""Of nested folders without a module, as in `google/cloud`. Deeper ones hold data."""
_SUFFIXES = (".py", ".so")
_SKIPPED = frozenset({"__pycache__", "node_modules", *SDK})


def search_folders(projects: Iterable[str]) -> list[str]:
    """Those of `PYTHONPATH` and of these editable projects, with a trailing slash."""
    folders = _normalized(os.environ.get("PYTHONPATH", "").split(os.pathsep))
    on_path = [each for each in _normalized(sys.path) if not each.startswith(f"{sys.prefix}/")]
    for project in projects:
        folders += [each for each in on_path if each.startswith(project)] or [project]  # It may have an import hook.
    return folders


def modules_below(folder: str, barren: int = 0) -> Iterator[str]:
    """`barren` counts the folders without a module that lead to this one."""
    is_package = Path(folder, "__init__.py").exists()
    if (barren > MAX_NAMESPACE_DEPTH and not is_package) or _is_environment(folder):
        return
    entries: list[os.DirEntry[str]] = []
    with contextlib.suppress(OSError), os.scandir(folder) as listing:
        entries = list(listing if is_package else itertools.islice(listing, MAX_FILES + 1))
    modules = [each.path for each in entries if each.name.endswith(_SUFFIXES)]
    yield from modules
    for each in entries:
        if each.name.isidentifier() and each.name not in _SKIPPED and each.is_dir():
            yield from modules_below(each.path, 0 if modules else barren + 1)


def is_bundled(path: str, work: str) -> bool:
    """Whether the working folder has an equal copy. The comparison of code bundles then notices its edits."""
    parts = Path(path).parts
    copies = (Path(work, *parts[start:]) for start in range(1, len(parts)))
    return any(os.path.lexists(copy) and read_or_empty(str(copy)) == read_or_empty(path) for copy in copies)


def _normalized(entries: Iterable[str]) -> list[str]:
    """Without relative ones, which are in the working folder, and the folders of installed packages."""
    paths = (f"{os.path.normpath(each)}/" for each in entries if each.startswith("/"))
    return [path for path in paths if not any(f"/{site}/" in path for site in SITES)]


def _is_environment(folder: str) -> bool:
    return any(Path(folder, mark).exists() for mark in ("pyvenv.cfg", "conda-meta"))
