"""Notices what a recovering or relaunched parent does to files outside its own folders, which its calls may share."""

from __future__ import annotations

import abc
import contextlib
import enum
import os
import stat
import sys
import time
from typing import Any, NamedTuple

from ..filesystem.trees import MOUNT_STAGING
from ..filesystem.visibility import INCOMING
from ..runtime.distributions import digest, read_or_empty, stamp
from ..runtime.imports import reaped_work
from .branches import Owner, current
from .contract import ANY_FILE
from .history import Folders

MAX_WRITES = 1000
MAX_COMPARED_BYTES = 16 << 20
_WRITING = os.O_WRONLY | os.O_RDWR
_SCRATCH = ("/__pycache__/", f"/{INCOMING}/", f"/{MOUNT_STAGING}/")
_CLOCK_TICK = 20_000_000
"""Nanoseconds by which a file's time may be behind the clock."""
_REMOVAL_ADVICE = "Remove files in a @flyte.trace function or a child, which a replay skips"
_watching: set[Watcher] = set()
_has_audit_hook = False


class _Version(NamedTuple):
    time: int
    size: int
    is_file: bool


class Change(enum.Enum):
    EDIT = enum.auto()
    REPLACE = enum.auto()
    REMOVE = enum.auto()


class Watcher(abc.ABC):
    """Until `close`, it is told of each outside path before the process changes it.

    It sees what Python opens, and SQLite databases. Appending to a file does not count, because logs are written so.
    """

    def __init__(self, folders: Folders, context: Any) -> None:
        """`context` is the SDK's `TaskContext`."""
        global _has_audit_hook
        stored = (context.output_path.rstrip("/").rpartition("/")[0], context.run_base_dir, context.raw_data_path.path)
        own = ("/dev", "/proc", *folders, *(each.removeprefix("file://") for each in stored))
        self._own = tuple(f"{each.rstrip('/')}/" for each in own if each)
        _watching.add(self)
        if not _has_audit_hook:  # It cannot be removed.
            _has_audit_hook = True
            sys.addaudithook(_audit)

    def close(self) -> None:
        _watching.discard(self)

    def is_outside(self, path: str) -> bool:
        return not f"{path}/".startswith(self._own) and not any(each in path for each in _SCRATCH)

    @abc.abstractmethod
    def note(self, path: str, change: Change) -> None: ...


class OutsideRemovals(Watcher):
    """Fails a replay before it removes older files. The earlier launch had done so too, so they came later."""

    def __init__(self, folders: Folders, context: Any, owner: Owner) -> None:
        self._owner = owner
        self._started = time.time_ns() - _CLOCK_TICK
        super().__init__(folders, context)

    def note(self, path: str, change: Change) -> None:
        if change is not Change.REMOVE or "/." in path or getattr(current(), "owner", None) is not self._owner:
            return
        launch = self._owner.built
        if launch.sequencer.replaying and launch.history.untaken and self._has_older_file(path):
            what = f"it was about to remove {path}, which may hold the work of calls that do not run again"
            launch.differences.wrong_result(what, _REMOVAL_ADVICE)
            launch.check_failed()

    def _has_older_file(self, path: str) -> bool:
        below = (f"{folder}/{name}" for folder, _, names in os.walk(path) for name in names)
        files = below if os.path.isdir(path) else [path]  # noqa: PTH112
        return any(_version(each) and stamp(each)[0] < self._started for each in files)


class OutsideWrites(Watcher):
    """The files that a task's process has created, replaced, changed or removed. What it has found, it keeps."""

    def __init__(self, folders: Folders, context: Any) -> None:
        self._before: dict[str, _Version | None] = {}
        self._digests: dict[str, str] = {}
        """Of the earlier content of files that are replaced as a whole."""
        self._hidden: set[str] = set()
        """Its new files in hidden folders, where libraries keep their caches."""
        self._written = self._destroyed = ""
        self._reaped = reaped_work()
        super().__init__(folders, context)

    def found(self) -> tuple[str, str]:
        """A file that it has written, and one whose earlier content is gone. A subprocess may have written any."""
        for path, before in () if self._destroyed else list(self._before.items()):
            now = self._before[path] = _version(path)
            if now != before:
                self._written = self._written or path
                if self._has_lost_content(path, before, now):
                    self._destroyed = path
        return self._written or (ANY_FILE if reaped_work() != self._reaped else ""), self._destroyed

    def note(self, path: str, change: Change) -> None:
        """A file that is edited in place is not read, because closing it would drop its locks."""
        if self._destroyed or path in self._before:
            return
        before = _version(path)
        if before and not before.is_file and change is not Change.REMOVE:  # `tempfile` opens a file by its folder.
            return
        if path in self._hidden or (before is None and "/." in path):
            self._hidden.add(path)
            return
        self._before[path] = before
        if change is not Change.EDIT and before and before.is_file and before.size <= MAX_COMPARED_BYTES:
            self._digests[path] = digest(read_or_empty(path))
        if len(self._before) > MAX_WRITES:
            self._written = self._destroyed = path

    def _has_lost_content(self, path: str, before: _Version | None, now: _Version | None) -> bool:
        if "/." in path:
            return False
        if before is None:
            return path.endswith("-wal")  # It holds changes to its database.
        if now is None or now.size != before.size or path not in self._digests:
            return True
        return digest(read_or_empty(path)) != self._digests[path]


def _version(path: str) -> _Version | None:
    """None also for an empty file, such as a lock."""
    with contextlib.suppress(OSError, ValueError):
        status = os.stat(path)  # noqa: PTH116  It runs in an audit hook.
        return _Version(status.st_mtime_ns, status.st_size, stat.S_ISREG(status.st_mode)) if status.st_size else None
    return None


def _audit(event: str, args: tuple[Any, ...]) -> None:
    if event == "open":
        if args[2] & _WRITING and not args[2] & os.O_APPEND:
            _note(args[0], Change.REPLACE if args[2] & os.O_TRUNC else Change.EDIT)
    elif event == "os.rename":
        _note(args[0], Change.REMOVE)
        _note(args[1], Change.REPLACE)
    elif event in ("os.remove", "shutil.rmtree"):
        _note(args[0], Change.REMOVE)
    elif event == "os.truncate":
        _note(args[0], Change.EDIT)
    elif event == "sqlite3.connect":
        with contextlib.suppress(TypeError):
            database = os.fsdecode(args[0]).removeprefix("file:").partition("?")[0]
            _note(database, Change.EDIT)
            _note(f"{database}-wal", Change.EDIT)


def _note(path: Any, change: Change) -> None:
    with contextlib.suppress(TypeError, ValueError, OSError):  # It may be a descriptor.
        absolute = os.path.abspath(os.fsdecode(path))  # noqa: PTH100
        for each in list(_watching):
            if each.is_outside(absolute):
                each.note(absolute, change)
