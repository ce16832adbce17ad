"""Turns the accesses of one launch into its record."""

from __future__ import annotations

import os
import re
import stat
import sysconfig
import time
from collections.abc import Collection, Iterable
from typing import Any

from ...sdk.filesystem import states
from ...sdk.filesystem.states import stamp_of, state_of

MAX_PATHS = 10_000
READ, APPENDED, WRITTEN, REPLACED, TOUCHED = range(5)
"""As `Access` in resources/observation.py."""
_PSEUDO = ("/proc/", "/sys/", "/dev/")
_SHARED_MEMORY = "/dev/shm/"
_PACKAGES = re.compile("/(?:site|dist)-packages/")
_NAME_SERVICES = ("/run/systemd/", "/run/nscd/", "/var/run/nscd/", "/var/lib/sss/", "/dev/log")
_DNS = 53
_SIDE_FILES = ("-journal", "-wal", "-shm", ".wal", ".lock")
"""They come and go while a database is changed in place."""
_ARCHIVES = (".tar.gz", ".tgz")


class Incomplete(Exception):
    """The launch has done something that the record cannot cover."""


class _File:
    """A path outside the launch's own folders, as it was before the first access."""

    def __init__(self, path: str, own_names: Collection[str]) -> None:
        """For a listing, `own_names` are those that the launch has made, which may be temporary."""
        self.path, self.stamp, self._own_names = path, stamp_of(path), own_names
        self.state = ""
        self.intent = READ

    def measure(self) -> None:
        self.state = self.state or state_of(self.path, self.stamp, self._own_names)

    def outcome(self) -> tuple[str, int]:
        """Its state, and how it was used. Opening a database for writing changes nothing yet."""
        self.measure()
        if self.intent == READ:
            return self.state, READ
        stamp = stamp_of(self.path)
        state = state_of(self.path, stamp)
        is_rewritten = stamp[:4] != self.stamp[:4] and state not in (states.FOLDER, states.EMPTY, states.SPECIAL)
        is_gone = state == states.MISSING  # It may have been a temporary file, or one to remove.
        return state, self.intent if state != self.state or is_rewritten or is_gone else READ


class Usage:
    """Paths in `work`, where the code bundle is, are kept by their relative names. The `own` folders do not count, and
    neither do reads of Python's files, which the record of dependencies covers. `server` has the server's ports.

    Each method that takes an access must return before the access happens. They raise Incomplete."""

    def __init__(self, work: str, own: Iterable[str], server: Iterable[int]) -> None:
        self._work = os.path.join(os.path.realpath(work), "")
        self._own = tuple({os.path.join(form(each), "") for each in own for form in (str, os.path.realpath)})
        self._above = {folder[:end] for folder in (self._work, *self._own) for end in _slashes(folder)}
        python = (sysconfig.get_path("stdlib"), __file__.rpartition("/machine/")[0])
        self._python = tuple(os.path.join(form(each), "") for each in python for form in (str, os.path.realpath))
        self._own_addresses: set[object] = {*server, _DNS}
        self._real_folders: dict[str, str] = {}
        self._aliases: dict[str, set[str]] = {}
        self._files: dict[str, _File] = {}
        self._plain_files: set[str] = set()
        """The paths that have led to an outside file, so that another read of them adds nothing."""
        self._unmeasured: list[_File] = []
        self._may_measure = False
        self._made: dict[str, set[str]] = {}
        """The new names in each folder."""
        self._moved: set[str] = set()
        self._bundle: set[str] = set()
        self._written: set[str] = set()
        """Those of `_bundle` that it has opened for writing, made or removed."""
        self._is_unpacked = False
        self._addresses: set[str] = set()

    def access(self, path: str, intent: int, *, opens: bool = False) -> None:
        """`path` is absolute."""
        if intent != READ:
            self._measure()
        if not (intent == READ and path in self._plain_files) and self._counts(path, intent):
            self._follow(path, intent, opens=opens)
        self._may_measure |= opens

    def _follow(self, path: str, intent: int, *, opens: bool) -> None:
        real = self._real(path)
        for each in {real} if "/../" in f"{path}/" else {real, os.path.normpath(path)}:
            self._note(each, intent, opens=opens)
            if each != real and os.path.isdir(real):
                self._aliases.setdefault(real, set()).add(each)
        if (file := self._files.get(real)) and file.stamp and stat.S_ISREG(file.stamp[0]):
            self._plain_files.add(path)

    def lists(self, folder: str) -> None:
        """`folder` is a real path. A link that has led there counts too, because it may lead elsewhere later."""
        if self._counts(folder, READ):
            for each in (folder, *self._aliases.get(folder, ())):
                self._note(each, READ, lists=True)
            self._may_measure = True

    def _counts(self, path: str, intent: int) -> bool:
        folder = f"{path}/"
        if "/__pycache__" in path or _is_pseudo(path):
            return False
        is_pythons = folder.startswith(self._python) or _PACKAGES.search(folder)
        if is_pythons and intent != READ:
            raise Incomplete(f"it changed {path}")
        return not is_pythons

    def moves(self, path: str) -> None:
        self.access(path, REPLACED)
        self._moved.add(os.path.normpath(path))
        self._real_folders.clear()
        self._plain_files.clear()

    def _real(self, path: str) -> str:
        folder, _, name = path.rpartition("/")
        if name in ("", ".", "..") or os.path.islink(path):
            return os.path.realpath(path)
        if folder not in self._real_folders:
            self._real_folders[folder] = os.path.realpath(folder or "/").rstrip("/")
        return f"{self._real_folders[folder]}/{name}"

    def _note(self, path: str, intent: int, *, opens: bool = False, lists: bool = False) -> None:
        folder = path if path.endswith("/") else f"{path}/"
        if folder.startswith(self._work):
            # Unpacking looks at each name, and reads only the archive.
            if not self._is_unpacked and opens and intent == READ:
                self._is_unpacked = os.path.isfile(path) and not path.endswith(_ARCHIVES)
            if self._is_unpacked:
                self._bundle.add((folder[len(self._work) :] or "./") if lists else path[len(self._work) :])
                if intent != READ:
                    self._written.add(path[len(self._work) :])
        elif not (folder.startswith(self._own) or (path in self._above and not lists) or _is_pseudo(path)):
            file = self._file(folder if lists else path)
            file.intent = max(file.intent, min(intent, WRITTEN) if path.endswith(_SIDE_FILES) else intent)
            if opens and file.stamp and stat.S_IFMT(file.stamp[0]) == stat.S_IFIFO:
                self._addresses.add(path)
            if intent != READ:
                file.measure()
                if not file.stamp:
                    parent, name = os.path.split(path)
                    self._made.setdefault(os.path.join(parent, ""), set()).add(name)
        if len(self._files) + len(self._bundle) > MAX_PATHS:
            raise Incomplete(f"it used more than {MAX_PATHS:,} paths")

    def _file(self, path: str) -> _File:
        if (file := self._files.get(path)) is None:
            file = self._files[path] = _File(path, self._made.get(path, ()))
            self._unmeasured.append(file)
        return file

    def catch_up(self) -> None:
        """Do what need not keep the task waiting. After a mere look at a file, its next call is probably near."""
        if self._may_measure:
            self._measure()

    def _measure(self) -> None:
        self._may_measure = False
        while self._unmeasured:
            self._unmeasured.pop().measure()

    def binds(self, address: str | tuple[str, int]) -> None:
        if isinstance(address, str):
            self._own_addresses.add(address)

    def connects(self, address: str | tuple[str, int]) -> None:
        if isinstance(address, str):
            is_own = address in self._own_addresses or address.startswith((self._work, *self._own, *_NAME_SERVICES))
            if not is_own:
                self._addresses.add(address.replace("\0", "@"))
            return
        host, port = address
        is_local = host.removeprefix("::ffff:").startswith("127.") or host == "::1"
        if port not in (0, _DNS) and not (is_local and port in self._own_addresses):
            self._addresses.add(f"[{host}]:{port}" if ":" in host else f"{host}:{port}")

    def record(self, earlier: dict[str, Any]) -> dict[str, Any]:
        """At the end of the launch, together with the record of the action's `earlier` launches."""
        at = time.time()  # Before the states, so that the latest record has seen all writes.
        for folder in [each for each in self._moved if each in self._files and os.path.isdir(each)]:
            self._add_moved(folder)
        files: dict[str, list[Any]] = earlier.get("files", {})
        changed_folders = set()
        for path, file in self._files.items():
            if path.endswith("/") and self._was_temporary(path):
                continue
            state, use = file.outcome()
            if use != READ and (state == states.MISSING) != (file.state == states.MISSING):
                changed_folders.add(os.path.join(os.path.dirname(path), ""))
            files[path] = _merged(files.get(path), state, use, at)
        for folder in changed_folders:
            files[folder] = [state_of(folder, stamp_of(folder)), WRITTEN if folder in files else TOUCHED, at]
        if not all(map(_is_text, (*files, *self._bundle, *self._addresses))):
            raise Incomplete("it used a path that is not UTF-8")
        return {
            "launches": earlier.get("launches", 0) + 1,
            "files": files,
            "bundle": sorted(self._bundle.union(earlier.get("bundle", ()))),
            "absent": sorted(name for name in self._bundle - self._written if not stamp_of(self._work + name)),
            "addresses": sorted(self._addresses.union(earlier.get("addresses", ()))),
        }

    def _was_temporary(self, listing: str) -> bool:
        parent, name = os.path.split(listing.removesuffix("/"))
        return name in self._made.get(os.path.join(parent, ""), ()) and not stamp_of(listing)

    def _add_moved(self, folder: str) -> None:
        """What came with a renamed folder was written there."""
        for parent, folders, names in os.walk(folder):
            for path in (os.path.join(parent, name) for name in (*folders, *names)):
                self._note(path, REPLACED)
                if file := self._files.get(path):
                    file.state = states.MISSING


def _is_pseudo(path: str) -> bool:
    return f"{path}/".startswith(_PSEUDO) and not path.startswith(_SHARED_MEMORY)


def _merged(earlier: list[Any] | None, state: str, use: int, at: float) -> list[Any]:
    if earlier is None:
        return [state, use, at]
    if use != READ:
        return [state, max(use, earlier[1]), at]
    return earlier if earlier[1] != READ or earlier[0] == state else [states.UNKNOWN, READ, at]


def _is_text(path: str) -> bool:
    return not any("\ud800" <= character <= "\udfff" for character in path)


def _slashes(folder: str) -> list[int]:
    return [max(index, 1) for index, character in enumerate(folder) if character == "/"]
