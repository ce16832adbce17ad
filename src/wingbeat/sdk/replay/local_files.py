"""Notices the local files that a trace leaves behind. A replay skips the trace, and runs without them."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import itertools
import os
import re
import sys
import tempfile
import threading
import time
import weakref
from collections.abc import Callable, Iterator, Set
from pathlib import Path
from typing import Any

from .history import Folders

MAX_FOLDERS, MAX_ENTRIES = 200, 5000
"""Of the working or temporary folder, and of each folder in it. Beyond them, only Python's own writes are noticed."""
MAX_WATCHED = 100
"""Files whose changes are noticed too, whoever makes them."""
MAX_VALUES = 200
"""Of the parts of a result that are searched for paths."""
CLOCK_TICK = 0.05
"""A folder that has changed this recently may change again without getting a new time."""
_IGNORED = ("__pycache__", "site-packages", "node_modules")
_UNWATCHED = (".log", ".py")
"""Logs, which a trace adds to whenever it logs, and the task's source."""
_OF_LIBRARIES = (
    "flyte-tmp-",
    "flyte-cp",
    "pymp-",
    "joblib_memmapping_",
    "torchinductor_",
    "hsperfdata_",
    "matplotlib-",
)
"""How the names of their caches and scratch folders begin."""
TEMPORARY = "$TMPDIR/"
_RANDOM = re.compile(re.escape(TEMPORARY) + r"tmp[a-z0-9_]{8}[^/]*")


def folders_of(cwd: str) -> Folders:
    """Those of this launch. See `_get_random_local_path` in sdk/runtime/storage.py for the downloads."""
    launches, token = os.environ.get("_WINGBEAT_LAUNCHES"), os.environ.get("WINGBEAT_TOKEN")
    downloads = f"{launches}/{token}" if launches and token else ""
    try:
        return Folders(cwd, tempfile.gettempdir(), downloads)
    except OSError:  # No folder of the container is writable.
        return Folders(cwd, "", downloads)


class WorkingFolder:
    """Finds changes with one `stat` for each folder and watched file. Hidden folders, mostly caches, do not count."""

    def __init__(self, root: Path, others: tuple[str, ...] = ()) -> None:
        """It leaves out the folders that contain one of `others`."""
        self._root, self._others = str(root), others
        self._folders: dict[str, tuple[int, set[str]]] = {}
        self._watched: dict[str, tuple[int, int] | None] = {}
        self.is_partial = False
        """It has reached a limit, so `changes` may miss some."""
        self._watch(self._scan(self._root))

    @property
    def entries(self) -> set[str]:
        """The names in the folder itself, as of the last `changes`."""
        return self._folders.get(self._root, (0, set()))[1]

    def changes(self) -> tuple[list[str], list[str]]:
        """The new files and the changed ones since the last call, as relative paths."""
        new: list[str] = []
        for folder, (modified, _) in list(self._folders.items()):
            if (version := _version(folder)) is None:
                del self._folders[folder]
            elif version[0] != modified:
                new += self._scan(folder)
        before = self._watched
        self._watched = {path: version for path in before if (version := _version(path))}
        changed = [path for path, version in self._watched.items() if version != before[path]]
        self._watch(new)
        return self._relative(new), self._relative(changed)

    def misses(self, path: str) -> bool:
        """Whether a change of that file counts, but may not be among the `changes`."""
        if not (self.is_partial and path.startswith(f"{self._root.rstrip('/')}/")) or path in self._watched:
            return False
        *folders, name = names = Path(path).relative_to(self._root).parts
        if name.endswith(_UNWATCHED) or any(map(_is_ignored, names)):
            return False
        below = itertools.accumulate(folders, os.path.join, initial=self._root)
        with contextlib.suppress(OSError):
            device = Path(next(below)).stat().st_dev
            return all(self._is_own(each, device) and not Path(each).is_symlink() for each in below)
        return False

    def _relative(self, paths: list[str]) -> list[str]:
        return sorted(os.path.relpath(path, self._root) for path in paths)

    def _watch(self, paths: list[str]) -> None:
        wanted = (path for path in paths if not path.endswith(_UNWATCHED))
        self._watched |= {path: _version(path) for path in itertools.islice(wanted, MAX_WATCHED - len(self._watched))}
        self.is_partial |= next(wanted, None) is not None

    def _scan(self, top: str) -> list[str]:
        found, pending = [], [top]
        for folder in pending:
            with contextlib.suppress(OSError), os.scandir(folder) as listing:
                status, known = Path(folder).stat(), self._folders.get(folder, (0, set()))[1]
                entries = list(itertools.islice(listing, MAX_ENTRIES))
                self.is_partial |= len(entries) == MAX_ENTRIES
                recent = time.time() - status.st_mtime < CLOCK_TICK
                self._folders[folder] = 0 if recent else status.st_mtime_ns, {entry.name for entry in entries}
                for entry in entries:
                    if entry.name in known or _is_ignored(entry.name):
                        continue
                    if not entry.is_dir(follow_symlinks=False):
                        found.append(entry.path)
                    elif len(self._folders) + len(pending) >= MAX_FOLDERS:
                        self.is_partial = True
                    elif self._is_own(entry.path, status.st_dev):
                        pending.append(entry.path)
        return found

    def _is_own(self, folder: str, device: int) -> bool:
        """In a container, the working folder can be the root."""
        has_other = any(f"{each}/".startswith(f"{folder}/") for each in self._others)
        return not has_other and not Path(folder).name.startswith(".") and Path(folder).stat().st_dev == device


def _is_ignored(name: str) -> bool:
    return name.startswith((".nfs", *_OF_LIBRARIES)) or name in _IGNORED


@dataclasses.dataclass
class _Writes:
    """What has happened to the local files since a trace began."""

    named: dict[str, tuple[int, int] | None]
    """The local paths in its arguments, with their versions."""
    new: list[str] = dataclasses.field(default_factory=list)
    changed: list[str] = dataclasses.field(default_factory=list)
    own: dict[str, bool] = dataclasses.field(default_factory=dict)
    """The absolute paths that it has opened for writing, and whether it began by emptying them."""
    foreign: set[str] = dataclasses.field(default_factory=set)
    """Those that other code has opened for writing."""
    before: dict[str, tuple[int, int] | None] = dataclasses.field(default_factory=dict)
    """In a large tree, the versions that those of `own` had."""


_watchers: weakref.WeakSet[LocalFiles] = weakref.WeakSet()
_watchers_lock = threading.RLock()


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "open" and arguments[2] & (os.O_WRONLY | os.O_RDWR):
        _announce(arguments[0], empties=bool(arguments[2] & os.O_TRUNC))
    elif event == "os.rename":
        _announce(arguments[1], empties=True)


def _announce(file: Any, *, empties: bool) -> None:
    with contextlib.suppress(OSError, TypeError, ValueError):  # An error would fail the call. It may be a descriptor.
        path = os.path.abspath(os.fsdecode(file))  # noqa: PTH100  Links must stay as they are.
        with _watchers_lock:
            watchers = list(_watchers)
        for each in watchers:
            each.opened(path, empties=empties)


@functools.cache
def watch_opens() -> None:
    """For good, and only once it matters who opens a file: the hook also slows down `id`, and so `copy.deepcopy`."""
    sys.addaudithook(_audit)


def _log_files() -> tuple[str, ...]:
    """Those of the handlers of `logging`. Their rotated copies begin with the same path."""
    handlers = [reference() for reference in getattr(sys.modules.get("logging"), "_handlerList", ())]
    return tuple(str(path) for each in handlers if (path := getattr(each, "baseFilename", None)))


class LocalFiles:
    """Attributes each change in the working and temporary folders to the traces that were running at the time.

    It reads the file system, so it does not matter which library or process wrote. A trace is cleared of a file only
    if Python has seen other code open it. Paths are relative to the working folder, or begin with `TEMPORARY`.
    Thread-safe."""

    def __init__(self, folders: Folders, storage: str, writer: Callable[[], str | None] = lambda: None) -> None:
        """`writer` names the caller's trace. It returns "" for code outside the traces, and None if it cannot tell."""
        self._folders = folders
        self._writer = writer
        self._working = WorkingFolder(Path(folders.cwd), (folders.tmp, storage))
        self._temporary: WorkingFolder | None = None
        if folders.tmp not in ("", folders.cwd):
            self._temporary = WorkingFolder(Path(folders.tmp), (folders.cwd, folders.downloads, storage))
        self._running: dict[str, _Writes] = {}
        self._of_task: set[str] = set()
        """The entries of the temporary folder while no trace was running."""
        self._lock = threading.Lock()
        with _watchers_lock:
            _watchers.add(self)

    def opened(self, path: str, *, empties: bool) -> None:
        """The caller is about to open that file for writing."""
        running = list(self._running.items())
        writer = self._writer() if running else None
        for trace, writes in running:
            if writer in (trace, None):
                writes.own.setdefault(path, empties)
                if path not in writes.before and self._is_partial():
                    writes.before[path] = _version(path)
            else:
                writes.foreign.add(path)

    def begin(self, trace: str, arguments: Any) -> None:
        local = tuple(f"{each}/" for each in (self._folders.tmp, self._folders.downloads) if each)
        with self._lock:
            self._collect()
            if self._running or self._is_partial():
                watch_opens()
            if self._temporary is not None and not self._running:
                self._of_task = self._temporary.entries
            self._running[trace] = _Writes({p: _version(p) for p in _paths_in(arguments) if p.startswith(local)})

    def end(self, trace: str, stored: Set[str] = frozenset()) -> tuple[list[str], list[str]]:
        """The new files that it has left, and the changed ones. `stored` are the names of those that it returns."""
        with self._lock:
            self._collect()
            writes = self._running.pop(trace, _Writes({}))
            self._add_unwatched(writes)
        new = [path for path in writes.new if self._is_left(path, writes)]
        changed = [path for path in writes.changed if path not in writes.new and self._is_left(path, writes)]
        if stored:  # The next trace may use the same name.
            watch_opens()
        changed = [path for path in changed if not self._is_exported(path, writes, stored)]
        if not new and not changed:  # The folder for downloads is not watched.
            changed = [path for path, old in writes.named.items() if _version(path) != old and Path(path).is_file()]
        return new, changed

    def _collect(self) -> None:
        new, changed = self._working.changes()
        if self._temporary is not None:
            for paths, more in zip((new, changed), self._temporary.changes(), strict=True):
                paths.extend(TEMPORARY + path for path in more)
        for writes in self._running.values() if new or changed else ():
            writes.new += new
            writes.changed += changed

    def _is_partial(self) -> bool:
        return self._working.is_partial or (self._temporary is not None and self._temporary.is_partial)

    def _add_unwatched(self, writes: _Writes) -> None:
        """Those that Python has seen the trace write, beyond the limits of the two folders."""
        known = {*writes.new, *writes.changed}
        for path, before in list(writes.before.items()):
            if self._working.misses(path):
                name = os.path.relpath(path, self._folders.cwd)
            elif self._temporary is not None and self._temporary.misses(path):
                name = TEMPORARY + os.path.relpath(path, self._folders.tmp)
            else:
                continue
            if name not in known and _version(path) != before and Path(path).is_file():
                (writes.new if before is None else writes.changed).append(name)

    def _is_exported(self, path: str, writes: _Writes, stored: Set[str]) -> bool:
        """Whether the trace has written the file anew and stored it, so that only the name was used before."""
        return writes.own.get(str(locate(path, self._folders)), False) and not stored.isdisjoint(path.split("/"))

    def _is_left(self, path: str, writes: _Writes) -> bool:
        """A random name that a trace has drawn is its scratch space, unless it returns the name: see `left_by`."""
        absolute = str(locate(path, self._folders))
        if (absolute in writes.foreign and absolute not in writes.own) or absolute.startswith(_log_files()):
            return False
        if drawn := _RANDOM.match(path):
            entry = locate(drawn[0], self._folders)
            if entry.name not in self._of_task and not any(each.startswith(str(entry)) for each in writes.named):
                return False
        return os.path.lexists(absolute)


def locate(path: str, folders: Folders) -> Path:
    """Where a path from `LocalFiles` is in the launch that has these folders."""
    return Path(folders.tmp, path.removeprefix(TEMPORARY)) if path.startswith(TEMPORARY) else Path(folders.cwd, path)


def _version(path: str) -> tuple[int, int] | None:
    try:
        status = os.stat(path)  # noqa: PTH116  Each trace pays for several, and a `Path` costs more than the call.
    except OSError:
        return None
    return status.st_mtime_ns, status.st_size


def _parts(value: Any, depth: int = 3) -> Iterator[Any]:
    yield value
    inner = value.values() if isinstance(value, dict) else value if isinstance(value, (list, tuple)) else None
    for each in (getattr(value, "__dict__", {}).values() if inner is None else inner) if depth else ():
        yield from _parts(each, depth - 1)


def _paths_in(value: Any) -> list[str]:
    parts = itertools.islice(_parts(value), MAX_VALUES)
    texts = (str(each) for each in parts if isinstance(each, (str, os.PathLike)))
    return [text for text in texts if len(text) < 1024 and "\0" not in text]


def stored_names(result: Any, raw_data: str) -> set[str]:
    """Of the files and folders that a trace has stored and returns."""
    return {Path(path).name for path in _paths_in(result) if path.startswith(raw_data)}


def left_by(result: Any, new_files: list[str], started: float, raw_data: str, folders: Folders) -> list[str]:
    """The files that a trace has left: new ones that it has not stored, and temporary ones that it names."""
    paths = _paths_in(result)
    stored = stored_names(result, raw_data)
    left = [path for path in new_files if stored.isdisjoint(path.split("/"))]
    temporary = tuple(f"{each}/" for each in folders if each)
    for path in paths:
        with contextlib.suppress(OSError, ValueError):
            if path.startswith(temporary) and not path.startswith(raw_data):
                left += [path] * (Path(path).stat().st_ctime > started - CLOCK_TICK)
    return left
