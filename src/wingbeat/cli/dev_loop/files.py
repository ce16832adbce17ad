"""Which files differ from those that the last round used."""

from __future__ import annotations

import contextlib
import functools
import glob
import hashlib
import os
import re
import select
import stat
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

import watchfiles

from wingbeat.sdk.bundle_packages import is_scratch
from wingbeat.sdk.filesystem.states import stamp_of, state_of

HASHED_BYTES = 16 << 20
"""A larger file counts as changed whenever it is written."""
CLOCK_SECONDS = 2.0
"""The coarsest timestamps of file systems."""
POLL_SECONDS = 1.0
"""For what sends no notification, such as a save on another host of a network file system."""
POLLED_FILES = 500
"""With more files than this, polls are rarer in proportion, so that an idle loop costs the same in any project."""
QUIET_MS = 20
"""The writes of one save are closer together than this."""


class FileVersion(NamedTuple):
    digest: str
    """Empty for a file that is missing or unreadable."""
    stamp: tuple[int, ...] | None = None
    """While the file has this stamp, it has this digest. None if the file was too new to be sure."""
    is_folder: bool = False


def version_of(path: Path, known: FileVersion | None = None) -> FileVersion:
    try:
        status = _fresh_status(path)
        stamp = (status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
        if known and known.stamp == stamp:
            return known
        if stat.S_ISDIR(status.st_mode):
            return FileVersion(state_of(f"{path}/", stamp_of(str(path))), is_folder=True)
        if status.st_size > HASHED_BYTES or not stat.S_ISREG(status.st_mode):
            return FileVersion(str(stamp), stamp)
        is_settled = time.time() - status.st_ctime > CLOCK_SECONDS
        return FileVersion(hashlib.sha256(path.read_bytes()).hexdigest(), stamp if is_settled else None)
    except OSError:
        return FileVersion("")


def _fresh_status(path: Path) -> os.stat_result:
    """NFS answers `stat` from a cache for up to a minute, but asks its server when a file or folder is opened."""
    try:
        status = path.stat()
    except FileNotFoundError:
        os.close(os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY))
        status = path.stat()
    if not (stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)):
        return status  # Opening a pipe or a device has effects.
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    try:
        return os.fstat(descriptor)
    finally:
        os.close(descriptor)


def matches_of(patterns: Iterable[str]) -> dict[str, set[Path]]:
    """What each glob pattern matches now, apart from the files of editors."""
    found = {pattern: glob.glob(pattern) for pattern in patterns}  # noqa: PTH207 (the SDK's rules for patterns)
    return {pattern: {Path(x) for x in paths if not is_scratch(Path(x).name)} for pattern, paths in found.items()}


class WatchedFiles:
    """The files of the last bundle, new files in its packages and includes, the modules loaded since, and the files
    that tasks have read, by absolute path.

    Each version is taken before the round reads the file, so no save is lost. Only contents decide what has changed;
    notifications merely say when to compare."""

    def __init__(self, main: Path) -> None:
        self._main = main
        self._used = {main: version_of(main)}
        self._seen: dict[Path, FileVersion] = {}
        self._loaded = {main}
        self._neighbors: set[Path] = set()
        self._matches: dict[str, set[Path]] = {}
        self._began = 0.0
        self._at_start: dict[Path, FileVersion] = {}
        self._inputs: set[Path] = set()
        self.knows_inputs = False
        """Whether all tasks of the last round were observed."""

    def begin_round(self) -> None:
        self._began, self.knows_inputs = time.time(), False
        self._add_new_files()
        self.accept(list(self._used))
        self._at_start = self._used.copy()
        self._loaded = {self._main}
        self._neighbors = self._python_files()

    def loaded(self, path: Path, version: FileVersion) -> None:
        self._loaded.add(path)
        self._used[path] = version

    def bundled(self, versions: dict[Path, FileVersion], matches: dict[str, set[Path]]) -> None:
        self._matches = matches
        loaded = self._loaded & self._used.keys() & {self._main, *versions}
        self._used = versions | {path: self._used[path] for path in loaded}

    def used(self, read: Collection[Path], bundled: Collection[Path], *, complete: bool) -> None:
        """Watch the outside files that the run has `read`. It has used these `bundled` ones, and changed neither."""
        self._inputs = {path for path in (*read, *bundled) if not _is_our_output(path)}
        self.knows_inputs = complete
        for path in self._inputs.intersection(read) - self._used.keys():
            self._used[path] = self._at_start.get(path) or self._current(path)
            with contextlib.suppress(OSError):
                if path not in self._at_start and path.stat().st_ctime > self._began:
                    self._used[path] = FileVersion("from before the round")

    def possible_outputs(self) -> list[Path]:
        """The files whose change during the last round may be the work of a task, or concerns none."""
        changed = self.changed()
        edited = set(self.modules_among(changed))
        if self.knows_inputs:
            listed = (path for path in changed if path.parent in self._inputs and not self._used[path].digest)
            edited.update(self._inputs, (path for path in listed if not _is_our_output(path)))
        return [path for path in changed if path not in edited]

    def accept(self, paths: Iterable[Path]) -> None:
        """Their present contents no longer count as a change."""
        self._used.update({path: self._current(path) for path in paths})

    def changed(self) -> list[Path]:
        self._add_new_files()
        return [path for path, used in self._used.items() if self._current(path).digest != used.digest]

    def new_modules(self) -> list[Path]:
        """Python files that have appeared since the round began, and that an import in watched code names."""
        return self.modules_among(sorted(self._python_files() - self._neighbors))

    def end_round(self) -> None:
        """The round may have led to further folders, whose files are not new."""
        known = {path.parent for path in self._neighbors}
        self._neighbors |= {path for path in self._python_files() if path.parent not in known}

    def modules_among(self, paths: Sequence[Path]) -> list[Path]:
        """The modules of the workflow. Any other file could be a task's output."""
        imported = self._imported_names() if paths else set()
        return [
            path for path in paths if path in self._loaded or (path.suffix == ".py" and _module_name(path) in imported)
        ]

    def wait(self, descriptors: Sequence[int]) -> None:
        """Until something happens in a watched folder or a descriptor is readable, or until the next poll.

        Folders are watched, because many editors replace the file. The watcher's thread ends with the call, because
        this process forks."""
        folders = {each.parent for path in self._used for each in (path, Path(os.path.realpath(path)))}
        folders |= {path for path, version in self._used.items() if version.is_folder}
        folders |= {Path(pattern).parent for pattern in self._matches}
        seconds = POLL_SECONDS * max(1.0, len(self._used) / POLLED_FILES)
        try:
            changes = watchfiles.watch(
                *filter(os.path.isdir, folders),
                watch_filter=None,
                debounce=10 * QUIET_MS,
                step=QUIET_MS,
                stop_event=_Wakeup(descriptors, self._has_unseen_change),
                rust_timeout=int(seconds * 1000),
                yield_on_timeout=True,
                recursive=False,
                force_polling=False,  # On WSL it would scan whole folders, and the caller polls anyway.
            )
            with contextlib.closing(changes):
                next(changes, None)
        except (OSError, RuntimeError, UnicodeError):  # For example, the system's limit on watches is reached.
            select.select(descriptors, [], [], seconds / 4)

    def _add_new_files(self) -> None:
        """As files that were missing in the last round."""
        for pattern, paths in matches_of(self._matches).items():
            for path in paths - self._matches[pattern]:
                self._used.setdefault(path, FileVersion(""))

    def _has_unseen_change(self) -> bool:
        self._add_new_files()
        seen = self._seen.copy()
        return any(self._current(path).digest != seen.get(path, used).digest for path, used in self._used.items())

    def _current(self, path: Path) -> FileVersion:
        self._seen[path] = version_of(path, self._seen.get(path) or self._used.get(path))
        return self._seen[path]

    def _python_files(self) -> set[Path]:
        """Beside the watched modules, and in the folders there that could be packages."""
        found: set[Path] = set()
        imported = self._imported_names()
        for folder in {Path.cwd(), *(path.parent for path in self._used if path.suffix == ".py")}:
            _, subfolders, names = next(os.walk(folder), ("", [], []))
            found.update(folder / name for name in names if name.endswith(".py"))
            for package in imported.intersection(subfolders):
                found.update((folder / package).glob("*.py"))
        return found

    def _imported_names(self) -> set[str]:
        modules = (path for path in self._used if path.suffix == ".py")
        return {name for path in modules for name in _names_in_imports(path, self._current(path).digest)}


def _module_name(path: Path) -> str:
    return path.parent.name if path.stem == "__init__" else path.stem


def _is_our_output(path: Path) -> bool:
    """Every round changes the file to which its output is redirected."""
    with contextlib.suppress(OSError):
        return any(os.path.samestat(path.stat(), os.fstat(descriptor)) for descriptor in (1, 2))
    return False


@functools.lru_cache(maxsize=10_000)
def _names_in_imports(module: Path, digest: str) -> frozenset[str]:
    """By the text, because the module may have a syntax error. `digest` is the cache's key."""
    try:
        text = module.read_text(encoding="utf-8-sig", errors="replace")
    except OSError:
        return frozenset()
    statements = re.findall(r"(?m)^[ \t]*(?:from \S+ )?import (?:\([^)]*|.*)", text)
    return frozenset(re.findall(r"\w+", " ".join(statements)))


class _Wakeup:
    """An event that watchfiles polls. Its first poll also finds a save from just before the watch began."""

    def __init__(self, descriptors: Sequence[int], has_changed: Callable[[], bool]) -> None:
        self._descriptors, self._has_changed = descriptors, has_changed
        self._is_first = True

    def is_set(self) -> bool:
        is_first, self._is_first = self._is_first, False
        return bool(select.select(self._descriptors, [], [], 0)[0]) or (is_first and self._has_changed())
