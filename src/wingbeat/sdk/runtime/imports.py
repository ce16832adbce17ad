"""Observes who imports what in a task's process, to tell the task's packages from those that only the SDK uses."""

from __future__ import annotations

import builtins
import contextlib
import functools
import importlib.machinery
import itertools
import os
import re
import sys
import time
import zipimport
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any, NamedTuple

from .distributions import (
    MAX_FILE_BYTES,
    MAX_FILES,
    SDK,
    SITES,
    UNKNOWN,
    Distribution,
    digest,
    normalized,
    read_or_empty,
    scan,
    stamp,
)
from .importable import is_bundled, modules_below, search_folders
from .local_outputs import own_folders
from .unobserved import WINGBEAT_FOLDER

TASK = ""
"""Stands for every importer that is neither installed nor part of Python."""
_REQUIREMENT = re.compile(r"^Requires-Dist: *([\w.-]+)", re.MULTILINE)
_STANDARD_LIBRARY = os.__file__.rpartition("/")[0] + "/"
_LOADS = (
    (importlib.machinery.SourceFileLoader, "get_code", "path"),
    (importlib.machinery.SourcelessFileLoader, "get_code", "path"),
    (importlib.machinery.ExtensionFileLoader, "create_module", "path"),
    (zipimport.zipimporter, "get_code", "archive"),
)
"""The methods through which a module's file is read, with the attribute that has its path."""


class Imported(NamedTuple):
    """The fields of the same names in `resources.dependencies.Dependencies`."""

    packages: dict[str, str]
    modules: dict[str, str]
    missing: set[str]


class Imports:
    """A graph of imports between top-level modules, and the files that belong to no distribution.

    There is one for a process, and a fork inherits it, so what a zygote preloads counts only if the task imports it.
    The graph only grows. Any thread may add to it, so it is read through copies.
    """

    def __init__(self) -> None:
        self._created = time.time_ns()
        added = os.environ.get("PYTHONPATH", "").split(os.pathsep)
        self._sites = {each: stamp(each) for each in sys.path if each.endswith(SITES) and each not in added}
        self._site_prefixes = tuple(f"{each}/" for each in self._sites)
        self._edges: dict[str, set[str]] = {TASK: set()}
        self._misses: dict[str, set[str]] = {}
        self._installed: dict[str, list[str]] = {}
        """The files that each top-level module has loaded from the folders of installed packages."""
        self._own: set[str] = set()
        """The top-level modules that were loaded from anywhere else, other than the standard library."""
        self._files: dict[str, tuple[int, ...]] = {}
        """The files of those modules, with their stamps when they were read."""
        self._importable: dict[str, tuple[int, ...]] | None = None
        """The outside modules that a subprocess could import, with their stamps. None until one has started."""
        self._digests: dict[str, str] = {}
        self._pid = self._reaped = self._started = 0
        self.work = ""
        """The working directory when the task's code began."""
        self._folders: tuple[str, ...] = ()
        self._changes = 0
        self._last: tuple[object, Imported] | None = None
        self.of_sdk: frozenset[str] = frozenset()
        """The installed modules that were loaded before the observation began."""
        self.check_file: Callable[[str], None] = lambda path: None
        """Gets the path of each outside module before any thread loads it, and may raise."""

    # -- observing ---------------------------------------------------------------------------------------------------

    def install(self) -> None:
        for name, module in sys.modules.copy().items():
            if type(module).__name__ != "_LazyModule" and name != "__main__":
                path = getattr(module, "__dict__", {}).get("__file__")
                if isinstance(path, str):
                    self._add_file(name.partition(".")[0], path)
        self.of_sdk = frozenset(self._installed)
        for loader, method, attribute in _LOADS:
            setattr(loader, method, self._loading(getattr(loader, method), attribute))
        builtins.__import__ = self._importing(builtins.__import__)
        bootstrap: Any = sys.modules["_frozen_importlib"]
        bootstrap._gcd_import = self._importing_by_name(bootstrap._gcd_import)  # as `importlib.import_module` does
        sys.meta_path.append(self)

    def _importing(self, original: Callable[..., Any]) -> Callable[..., Any]:
        seen: set[tuple[object, str]] = set()

        def __import__(name: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0) -> Any:
            if not level:
                if type(fromlist) is list or type(globals) is not dict:  # Not a statement, but a call.
                    self._add_call(name, sys._getframe().f_back)
                elif (key := (globals.get("__name__"), name)) not in seen:
                    seen.add(key)
                    self.add(self._node(key[0]), name)
            return original(name, globals, locals, fromlist, level)

        return _transparent(__import__, original)

    def _importing_by_name(self, original: Callable[..., Any]) -> Callable[..., Any]:
        def _gcd_import(name: str, package: str | None = None, level: int = 0) -> Any:
            self.add(self._caller(sys._getframe().f_back), package if level else name)
            return original(name, package, level)

        return _transparent(_gcd_import, original)

    def _loading(self, original: Callable[..., Any], attribute: str) -> Callable[..., Any]:
        def load(loader: Any, module: Any) -> Any:
            name = getattr(module, "name", module) or loader.name
            path = os.fspath(getattr(loader, attribute))
            self._add_file(name.partition(".")[0], path)
            self.add(self._caller(sys._getframe().f_back), name)  # Compiled modules import without `__import__`.
            if name.partition(".")[0] in self._own:
                self.start()
                if not os.path.abspath(path).startswith(self._folders):  # noqa: PTH100
                    self.check_file(path)
            return original(loader, module)

        return _transparent(load, original)

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> None:
        """As the last finder, it is asked for the modules that do not exist."""
        if not self.is_standard(name.partition(".")[0]):
            misses = self._misses.setdefault(self._caller(sys._getframe().f_back), set())
            self._changes += name not in misses
            misses.add(name)

    def add(self, importer: str, module: object) -> None:
        imported = self._edges.setdefault(importer, set())
        if isinstance(module, str) and (top := module.partition(".")[0]) not in imported:
            imported.add(top)
            self._changes += 1

    def _add_call(self, name: str, frame: FrameType | None) -> None:
        """What the SDK imports by unpickling an input or a notebook's code is the task's. A thread of a compiled
        library, such as obstore, has no `frame`."""
        is_pickle = frame and ("pickle" in str(frame.f_globals.get("__name__")) or "pkl" in frame.f_code.co_name)
        self.add(TASK if is_pickle else self._caller(frame), name)

    def _add_file(self, top: str, path: str) -> None:
        if top in SDK or path.startswith(WINGBEAT_FOLDER):
            return
        if path.startswith(self._site_prefixes):
            self._installed.setdefault(top, []).append(path)
        elif not path.startswith(_STANDARD_LIBRARY):
            self._own.add(top)
            self._files.setdefault(os.path.abspath(path), stamp(path))  # noqa: PTH100 (links must stay)
        self._changes += 1

    def is_standard(self, top: str) -> bool:
        return top in sys.stdlib_module_names and top not in self._own

    def _node(self, module: object) -> str:
        top = str(module).partition(".")[0]
        is_known = top in SDK or top in self._installed or top in sys.stdlib_module_names
        return top if is_known and top not in self._own else TASK

    def _caller(self, frame: FrameType | None) -> str:
        """The standard library imports by name only on behalf of its caller."""
        while frame is not None:
            node = self._node(frame.f_globals.get("__name__"))
            if not (self.is_standard(node) or frame.f_code.co_filename.startswith("<frozen")):
                return node
            frame = frame.f_back
        return TASK

    def start(self) -> None:
        """The task's code is about to run. Only the first call in a process has an effect."""
        if self._pid != os.getpid():
            self._pid, self._started = os.getpid(), time.time_ns()
            self._reaped = reaped_work()
            self.work = str(Path.cwd())
            self._folders = tuple(f"{each}/" for each in (self.work, *own_folders()) if each != "/")

    # -- reading -----------------------------------------------------------------------------------------------------

    @functools.cached_property
    def distributions(self) -> dict[str, Distribution]:
        """One that was installed after the observation began may have been imported in an earlier version."""
        found = scan(self._sites)
        for name, each in found.items():
            if max(stamp(each.folder)[1:2], default=0) > self._created:
                found[name] = each._replace(state=UNKNOWN)
        return {name: each for name, each in found.items() if name not in SDK}

    @functools.cached_property
    def _owners(self) -> dict[str, list[Distribution]]:
        owners: dict[str, list[Distribution]] = {}
        for each in self.distributions.values():
            for module in each.modules:
                owners.setdefault(module, []).append(each)
        return owners

    @functools.cached_property
    def _requirements(self) -> dict[str, set[str]]:
        """Stands in for the imports among the modules of `of_sdk`, which nobody has observed."""
        edges: dict[str, set[str]] = {}
        for module in self.of_sdk:
            for owner in self._owners.get(module, ()):
                metadata = read_or_empty(f"{owner.folder}/METADATA").partition(b"\n\n")[0].decode(errors="replace")
                for name in map(normalized, _REQUIREMENT.findall(metadata)):
                    if required := self.distributions.get(name):
                        edges.setdefault(module, set()).update(required.modules & self.of_sdk)
        return edges

    def prepare(self) -> None:
        """In a zygote: do the work that its forks would each repeat."""
        self._requirements  # noqa: B018
        reaped_work()

    def outside_files(self) -> list[str]:
        """Those that were imported from neither a package folder, the standard library nor the launch's folders."""
        folders = self._folders if self._pid == os.getpid() else ()
        return [path for path in self._files.copy() if not path.startswith(folders)]

    def is_stale(self) -> bool:
        """Whether a new process might import something else than this one has."""
        stamps = self._sites | (self._importable or {}) | {path: self._files[path] for path in self.outside_files()}
        return any(stamp(path) != before for path, before in stamps.items())

    def has_started_process(self) -> bool:
        with contextlib.suppress(ChildProcessError, AttributeError):  # macOS lacks `waitid` before Python 3.13.
            os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            return True
        return reaped_work() != self._reaped

    def imported(self, *, everything: bool) -> Imported:
        """With `everything`, each installed distribution counts, and each outside module that could be imported."""
        key = self._changes, everything
        if self._last is None or self._last[0] != key:
            self._last = key, self._collect(everything)
        return self._last[1]

    def _collect(self, everything: bool) -> Imported:
        reached = self._reached()
        files = self.outside_files()
        used = list(self.distributions.values()) if everything else []
        if files:  # The installation of an editable package says from where it is imported.
            used += (
                x for x in self.distributions.values() if x.project and any(f.startswith(x.project) for f in files)
            )
        for module in filter(self._installed.__contains__, reached):
            used += self._owners.get(module, ())
            if module not in self._owners:
                files += self._installed[module]
        if everything:
            files += self._importable_files().keys() - files
        modules = {path: self._digest(path) for path in files} if len(files) <= MAX_FILES else {min(files): UNKNOWN}
        misses = (name for module in reached for name in tuple(self._misses.get(module, ())))
        missing = {name for name in misses if name not in sys.modules}
        return Imported({each.name: each.state for each in used}, modules, missing)

    def _importable_files(self) -> dict[str, tuple[int, ...]]:
        if self._importable is None:
            own = (*self._folders, WINGBEAT_FOLDER)
            folders = search_folders(each.project for each in self.distributions.values() if each.project)
            found = (
                path for each in dict.fromkeys(folders) if not each.startswith(own) for path in modules_below(each)
            )
            outside = (path for path in found if not path.startswith(own) and not is_bundled(path, self.work))
            self._importable = {path: stamp(path) for path in itertools.islice(outside, MAX_FILES + 1)}
        return self._importable

    def _reached(self) -> set[str]:
        """The task's code, and the modules that it has imported directly or through others."""
        reached, pending = {TASK}, [TASK]
        while pending:
            module = pending.pop()
            imported = self._edges.get(module, set()).copy()
            if module in self.of_sdk:
                imported |= self._requirements.get(module, set())
            new = imported - reached - SDK - sys.stdlib_module_names
            reached |= new
            pending += new
        return reached

    def _digest(self, path: str) -> str:
        if path not in self._digests:
            before = stamp(path)
            content = digest(read_or_empty(path)) if before[2:3] <= (MAX_FILE_BYTES,) else UNKNOWN
            first_use = self._started if path in (self._importable or ()) else self._created
            is_same = stamp(path) == self._files[path] if path in self._files else before[0] < first_use
            self._digests[path] = content if is_same else UNKNOWN
        return self._digests[path]


def reaped_work() -> int:
    """Grows with each subprocess that has been waited for."""
    import resource  # Clients import this module too, also on Windows.

    return resource.getrusage(resource.RUSAGE_CHILDREN).ru_minflt


def _transparent(wrapper: Callable[..., Any], original: Callable[..., Any]) -> Callable[..., Any]:
    """The stack levels of warnings skip it, as they skip the import machinery."""
    wrapper.__code__ = wrapper.__code__.replace(co_filename="<frozen importlib._bootstrap>")
    return functools.update_wrapper(wrapper, original)


IMPORTS = Imports()
