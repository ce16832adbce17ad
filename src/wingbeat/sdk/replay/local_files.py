"""Notices the local files that a trace leaves behind. A replay skips the trace, and runs without them."""

from __future__ import annotations

import contextlib
import itertools
import os
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

MAX_FOLDERS, MAX_ENTRIES = 200, 5000
"""Of the working folder, and of each folder in it. What is beyond them is not noticed."""
MAX_WATCHED = 100
"""Files whose changes are noticed too."""
MAX_VALUES = 200
"""Of the parts of a result that are searched for paths."""
CLOCK_TICK = 0.05
"""A folder that has changed this recently may change again without getting a new time."""
_IGNORED = ("__pycache__", "site-packages", "node_modules")


class WorkingFolder:
    """Finds changes with one `stat` for each folder and watched file. Hidden ones, mostly caches, do not count."""

    def __init__(self, root: Path) -> None:
        self._root = str(root)
        self._folders: dict[str, tuple[int, set[str]]] = {}
        self._watched: dict[str, tuple[int, int] | None] = {}
        self._watch(self._scan(self._root))

    def changes(self) -> tuple[list[str], list[str]]:
        """The new files and the changed ones since the last call, as relative paths."""
        new: list[str] = []
        for folder, (modified, _) in list(self._folders.items()):
            with contextlib.suppress(OSError):
                if Path(folder).stat().st_mtime_ns != modified:
                    new += self._scan(folder)
        before, self._watched = self._watched, {path: _version(path) for path in self._watched}
        changed = [path for path, version in self._watched.items() if version not in (None, before[path])]
        self._watch(new)
        return self._relative(new), self._relative(changed)

    def _relative(self, paths: list[str]) -> list[str]:
        return sorted(os.path.relpath(path, self._root) for path in paths)

    def _watch(self, paths: list[str]) -> None:
        """Not logs, which a trace adds to whenever it logs, nor the task's source."""
        wanted = (path for path in paths if not path.endswith((".log", ".py")))
        self._watched |= {path: _version(path) for path in itertools.islice(wanted, MAX_WATCHED - len(self._watched))}

    def _scan(self, top: str) -> list[str]:
        found, pending = [], [top]
        for folder in pending:
            with contextlib.suppress(OSError), os.scandir(folder) as listing:
                status, known = Path(folder).stat(), self._folders.get(folder, (0, set()))[1]
                entries = list(itertools.islice(listing, MAX_ENTRIES))
                recent = time.time() - status.st_mtime < CLOCK_TICK
                self._folders[folder] = 0 if recent else status.st_mtime_ns, {entry.name for entry in entries}
                for entry in entries:
                    if entry.name in known or entry.name.startswith(".") or entry.name in _IGNORED:
                        continue
                    if not entry.is_dir(follow_symlinks=False):
                        found.append(entry.path)
                    elif len(self._folders) + len(pending) < MAX_FOLDERS and _is_own(entry, status.st_dev):
                        pending.append(entry.path)
        return found


def _version(path: str) -> tuple[int, int] | None:
    with contextlib.suppress(OSError):
        status = Path(path).stat()
        return status.st_mtime_ns, status.st_size
    return None


def _is_own(folder: os.DirEntry[str], device: int) -> bool:
    """In a container, the working folder can be the root."""
    return folder.path != tempfile.gettempdir() and folder.stat().st_dev == device


def _parts(value: Any, depth: int = 3) -> Iterator[Any]:
    yield value
    inner = value.values() if isinstance(value, dict) else value if isinstance(value, (list, tuple)) else None
    for each in (getattr(value, "__dict__", {}).values() if inner is None else inner) if depth else ():
        yield from _parts(each, depth - 1)


def left_by(result: Any, new_files: list[str], started: float, raw_data: str, cwd: Path) -> list[str]:
    """The files that a trace has left: new ones that it has not stored, and temporary ones that it names."""
    parts = itertools.islice(_parts(result), MAX_VALUES)
    paths = [str(each) for each in parts if isinstance(each, (str, os.PathLike)) and len(str(each)) < 1024]
    stored = {Path(path).name for path in paths if path.startswith(raw_data)}
    left = [path for path in new_files if stored.isdisjoint(path.split("/"))]
    temporary = tuple(filter(None, (tempfile.gettempdir(), os.environ.get("_WINGBEAT_LAUNCHES"))))
    temporary += (f"{cwd}/",)
    for path in paths:
        with contextlib.suppress(OSError, ValueError):
            if path.startswith(temporary) and not path.startswith(raw_data):
                left += [path] * (Path(path).stat().st_ctime > started - CLOCK_TICK)
    return left
