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
from .inotify import Inotify

MAX_POLLED = 300
"""Files and folders in the working or temporary folder. With more, the kernel is asked which of them to look at."""
POLL_BUDGET = 100_000
"""So many looks come first. A user has few inotify instances, usually 128, and the apps' proxy needs some of them."""
MAX_VALUES = 200
"""Of the parts of a result that are searched for paths."""
CLOCK_TICK = 0.05
"""A folder that has changed this recently may change again without getting a new time."""
_IGNORED = ("__pycache__", "site-packages", "node_modules")
_INSTALLED = ("/usr", sys.prefix, sys.base_prefix)
"""Most of an image's files, which would take seconds to list."""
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
    """Finds changes with one `stat` for each folder and file, or in a large tree for each that inotify reports. Hidden
    folders, mostly caches, do not count."""

    def __init__(self, root: Path, others: tuple[str, ...] = ()) -> None:
        """It leaves out the folders that contain one of `others`."""
        self._root, self._others = str(root), others
        self._folders: dict[str, tuple[int, set[str]]] = {}
        self._watched: dict[str, int] = {}
        """A hash of each file's version, which takes less memory."""
        self._inotify: Inotify | None = None
        self._may_use_inotify = True
        self._polled = 0
        files = self._scan(self._root)
        self._subscribe_if_large(len(files))
        self._watch(files)

    @property
    def entries(self) -> set[str]:
        """The names in the folder itself, as of the last `changes`."""
        return self._folders.get(self._root, (0, set()))[1]

    def changes(self) -> tuple[list[str], list[str]]:
        """The new files and the changed ones since the last call, as relative paths."""
        files, folders = self._suspects()
        new: list[str] = []
        for folder in folders:
            if (version := _version(folder)) is None:
                del self._folders[folder]
            elif version[0] != self._folders[folder][0]:
                new += self._scan(folder)
        changed = []
        for path in files:
            if (version := _version(path)) is None:
                del self._watched[path]
            elif hash(version) != self._watched[path]:
                self._watched[path] = hash(version)
                changed.append(path)
        self._watch(new)
        return self._relative(new), self._relative(changed)

    def _suspects(self) -> tuple[list[str], list[str]]:
        """The known files and folders that may have changed."""
        if self._inotify and (events := self._inotify.drain()):
            paths, folders = events
            if not any(path in self._folders for path in paths):  # Its content would have gone with it.
                return [x for x in paths if x in self._watched], [x for x in folders if x in self._folders]
        self._subscribe_if_large(len(self._watched))
        return list(self._watched), list(self._folders)

    def _subscribe_if_large(self, files: int) -> None:
        entries = files + len(self._folders)
        self._polled += entries
        if self._may_use_inotify and not self._inotify and entries > MAX_POLLED and self._polled > POLL_BUDGET:
            try:
                self._inotify = Inotify()
            except OSError:
                self._may_use_inotify = False
        for folder in self._folders if self._inotify else ():
            self._subscribe(folder)

    def _subscribe(self, folder: str) -> None:
        if self._inotify and not self._inotify.watch(folder) and os.access(folder, os.R_OK):
            self._inotify, self._may_use_inotify = None, False  # The user's limit is reached.

    def _relative(self, paths: list[str]) -> list[str]:
        return sorted(os.path.relpath(path, self._root) for path in paths)

    def _watch(self, paths: list[str]) -> None:
        self._watched |= {path: hash(_version(path)) for path in paths if not path.endswith(_UNWATCHED)}

    def _scan(self, top: str) -> list[str]:
        found, pending = [], [top]
        for folder in pending:
            self._subscribe(folder)
            with contextlib.suppress(OSError), os.scandir(folder) as listing:
                status, known = Path(folder).stat(), self._folders.get(folder, (0, set()))[1]
                entries = list(listing)
                recent = time.time() - status.st_mtime < CLOCK_TICK
                self._folders[folder] = 0 if recent else status.st_mtime_ns, {entry.name for entry in entries}
                for entry in entries:
                    if entry.name in known or _is_ignored(entry.name):
                        continue
                    if not entry.is_dir(follow_symlinks=False):
                        found.append(entry.path)
                    elif self._is_own(entry.path, status.st_dev):
                        pending.append(entry.path)
        return found

    def _is_own(self, folder: str, device: int) -> bool:
        """In a container, the working folder can be the root."""
        if folder in _INSTALLED:
            return False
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
            else:
                writes.foreign.add(path)

    def begin(self, trace: str, arguments: Any) -> None:
        local = tuple(f"{each}/" for each in (self._folders.tmp, self._folders.downloads) if each)
        with self._lock:
            self._collect()
            if self._running:
                watch_opens()
            if self._temporary is not None and not self._running:
                self._of_task = self._temporary.entries
            self._running[trace] = _Writes({p: _version(p) for p in _paths_in(arguments) if p.startswith(local)})

    def end(self, trace: str, stored: Set[str] = frozenset()) -> tuple[list[str], list[str]]:
        """The new files that it has left, and the changed ones. `stored` are the names of those that it returns."""
        with self._lock:
            self._collect()
            writes = self._running.pop(trace, _Writes({}))
        new = [path for path in writes.new if self._is_left(path, writes)]
        created = set(writes.new)
        changed = [path for path in writes.changed if path not in created and self._is_left(path, writes)]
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
