"""In a task on the plain path: recording which libraries its file imports, and which variables it sets around them."""

from __future__ import annotations

import builtins
import contextlib
import itertools
import os
import sys
import threading
import time
import traceback
import warnings
from collections.abc import Callable, Mapping
from importlib.machinery import PathFinder
from types import CodeType
from typing import Any

from . import libraries
from .fingerprints import Fingerprint, Progress
from .interference import Interference
from .loading import LoadStage, LoadWatcher, Step, enclosing, filter_name, installed_libraries, transparent
from .openings import BODY, opening_of, tasks_with_openings
from .stamps import is_lazy, module_file, site_folders, stamps_of
from .state import attributes
from .variables import PER_TASK, TASK_VERSIONS, watch_reads


class Recorder(LoadWatcher):
    """Its report is a `Profile` of machine/pool/profiles.py."""

    def __init__(self, pipe: int, tmp: str, excluded: Mapping[str, str] | None = None, untested: bool = False) -> None:
        """`excluded` has the modules that must not be preloaded, and as `$NAME` the variables below whose setting
        nothing is, with reasons. `untested` allows any other library."""
        super().__init__(pipe)
        self._excluded, self._untested = excluded or {}, untested
        self._newly_excluded: dict[str, str] = {}
        self._seconds = 0.0
        self._filters: set[str] = set()
        self._interference: Interference | None = None
        self._inspecting = threading.RLock()
        self._sites = tuple(f"{each}/" for each in site_folders())
        self._installed = (*self._sites, f"{os.path.dirname(os.__file__)}/")
        self._private = tuple(f"{each}/" for each in (os.getcwd(), tmp) if each)
        self._before = set(sys.modules)
        self._steps: list[Step] = []
        self._skipped: dict[str, str] = {}
        self._inside: dict[int, list[Step]] = {}
        """Threads that are importing a library, with what it has written to the environment."""
        self._stopped = ""
        self._importing = ""
        self._unsafe = ""
        """While a library that is never preloaded is being imported: the reason, which holds for its parts too."""
        self._preloaded: set[str] = set()
        self._functions: set[tuple[str, str]] = set()
        self._seen_code: dict[str, set[CodeType]] = {}
        self._progress = Progress()
        """At the last import whose preloading depended on the task's code."""
        self._variables_read: set[str] = set()
        self._depends_on_version = False
        self._file_steps = 0

    def start(self, program: str) -> None:
        # Both the import statement and importlib call this for every module that is not loaded yet.
        self.patch(sys.modules["_frozen_importlib"], "_find_and_load", self._import)
        self.patch(builtins, "__import__", self._import_statement)
        for name in libraries.FORK_SAFE & self._before:
            if is_lazy(sys.modules[name]):  # the SDK's stand-ins for pandas and pyarrow
                self._before.remove(name)
                self.patch(object.__getattribute__(sys.modules[name], "__spec__").loader, "exec_module", self._lazy)
        super().start(program)

    @transparent
    def _import_statement(
        self,
        original: Callable[..., Any],
        name: str,
        globals: Any = None,
        locals: Any = None,
        fromlist: Any = (),
        level: int = 0,
    ) -> Any:
        if not level:
            self._note_needed(name)
        return original(name, globals, locals, fromlist, level)

    def _note_needed(self, name: str) -> None:
        if self._interference and threading.get_ident() in self._inside:
            self._interference.needed.add(name.partition(".")[0])

    @transparent
    def _lazy(self, original: Callable[..., Any], module: Any) -> Any:
        return self._import(transparent(lambda _: original(module)), object.__getattribute__(module, "__name__"))

    def starting(self) -> None:
        self.patches.callback(watch_reads(self._variables_read.add))
        self._interference = Interference(self.patches)
        self.patches.callback(setattr, self, "_interference", None)  # Its snapshots keep objects alive.
        self.tracer.start()

    def _path(self, code: CodeType) -> str:
        """In the bundle; empty for other code, which `stamps` cover."""
        path = os.path.normpath(os.path.join(self.folder, code.co_filename))
        inside = path.startswith(f"{self.folder}/") and not code.co_filename.startswith("<")
        return path[len(self.folder) + 1 :] if inside else ""

    def running(self, code: CodeType) -> None:
        if code not in self._seen_code.setdefault(code.co_filename, set()):
            self._seen_code[code.co_filename].add(code)
            self._variables_read.update(PER_TASK.intersection(code.co_consts))  # It may read a copy of the environment.
            if path := self._path(code):
                self._functions.add((path, code.co_name))
                _announce_imports(code, self._sites)

    def _note_progress(self) -> None:
        stack = traceback.walk_stack(sys._getframe())
        lines = tuple((self._path(frame.f_code), line) for frame, line in stack if frame.f_code.co_name == "<module>")
        task = (self._path(self.body), self.body.co_name) if self.body else ("", "")
        self._progress = Progress(frozenset(self._functions), lines, task)
        self._depends_on_version = not self._variables_read.isdisjoint(TASK_VERSIONS)

    def follows_body(self) -> bool:
        self._file_steps = len(self._steps)
        if self.body:
            _announce_imports(self.body, self._sites)
        if not (self.body and self._interference and self.tracer.intact) or BODY in self._excluded:
            return False
        if self.body.co_filename.startswith(("<", *self._installed)):  # The tracer would not see it.
            return False
        with self._inspecting, self.tracer.paused():
            self._interference.before_import()
        return True

    def entering_body(self) -> None:
        if self._interference:
            with self._inspecting:
                self._interference.ignore_changes()

    @transparent
    def _import(self, original: Callable[..., Any], name: str, *args: Any, **kwargs: Any) -> Any:
        package, thread = name.partition(".")[0], threading.get_ident()
        self._note_needed(name)
        if thread in self._inside or (name in sys.modules and args):  # `_lazy` passes no arguments
            return original(name, *args, **kwargs)
        writes = self._inside.setdefault(thread, [])
        try:
            with self.tracer.paused():
                library = self._is_library(name)
                reason = self._refusal(name) if library else ""
                if library and reason in ("", self._stopped):
                    self._note_progress()
                if library and not reason:
                    before, start = set(sys.modules), time.thread_time()
                    module = original(name, *args, **kwargs)
                    self._seconds += time.thread_time() - start
                    if self._accept(package, sys.modules.keys() - before):
                        # What the SDK imports for one attempt's inputs, another attempt need not import.
                        origin = "flyte" if self.stage is LoadStage.INPUTS else self._origin(_importer())
                        writes[:] = [Step(origin, name)]
                        self._preloaded |= sys.modules.keys() - before
                    return module
        finally:
            self._steps += self._inside.pop(thread)  # Unless it is preloaded, a library's writes are the task's.
        known, outer, self._importing = set(self._skipped), self._importing, name
        unsafe, self._unsafe = self._unsafe, self._unsafe or libraries.obstacle({package})
        try:
            module = original(name, *args, **kwargs)
        finally:
            self._importing, self._unsafe = outer, unsafe
        if package != outer.partition(".")[0] and (library or package in sys.stdlib_module_names):
            self._watch(package)
        if reason and (self.loading or package in libraries.NEVER):
            for dependency in self._skipped.keys() - known - libraries.FORK_SAFE:
                del self._skipped[dependency]
            self._skipped[package] = reason
        return module

    def _watch(self, package: str) -> None:
        """The task may patch it above the import of a library that uses it."""
        spec = (attributes(sys.modules.get(package)) or {}).get("__spec__")
        if self._interference and not self._stopped and not getattr(spec, "_initializing", False):
            with self._inspecting, self.tracer.paused():
                self._interference.after_plain_import(package)

    def _is_library(self, name: str) -> bool:
        """Whether it is installed, and belongs to no package that the base zygote has imported."""
        parts = name.split(".")
        if parts[0] in libraries.TESTED:
            return True
        parents = (".".join(parts[:end]) for end in range(1, len(parts)))
        if any(each in self._before and module_file(sys.modules.get(each)) for each in parents):
            return False
        if libraries.is_sdk(name) or parts[0] in sys.stdlib_module_names or parts[0] == "cloudpickle":
            return False
        spec = (attributes(sys.modules.get(parts[0])) or {}).get("__spec__") or PathFinder.find_spec(parts[0])
        places = (spec.submodule_search_locations or [spec.origin]) if spec else [None]
        return all(str(place).startswith(self._sites) for place in places)

    def _refusal(self, name: str) -> str:
        """Why each attempt has to import this library; empty if it may become a step."""
        package = name.partition(".")[0]
        tested, seen = package in libraries.TESTED, self._interference
        if reason := libraries.obstacle({package}) or self._excluded.get(enclosing(name, self._excluded)):
            return reason
        if not tested and self._unsafe:
            return self._unsafe
        if not tested and not self._untested:
            return "not tested; see --preload-libraries"
        if not tested and self.stage is not LoadStage.FILE:  # It may keep state for the thread that imports it.
            return "not tested, and imported in the task's body"
        if seen and not self._stopped and (tested or not seen.with_untested):
            with self._inspecting:
                seen.before_import(by_sdk=self.stage is LoadStage.INPUTS)
            self._stopped = seen.with_any
        return self._stopped or (seen.with_untested if seen and not tested else "")

    def _accept(self, package: str, new: set[str]) -> bool:
        """Whether an import that has loaded the modules `new` becomes a step."""
        self._filters.update(map(filter_name, warnings.filters))
        if self._interference:
            with self._inspecting:
                self._interference.after_import({name for name in (package, *new) if not libraries.is_sdk(name)})
            self._stopped = self._interference.with_any
        if own := self._own({package, *new}):
            self._stopped = f"{min(own)} is the task's own module or an editable install"
        if self._stopped:
            self._skipped[package] = self._stopped
            if package not in libraries.TESTED:  # Its dependencies, and the imports below it, may still qualify.
                self._newly_excluded[package] = self._stopped
        return not self._stopped

    def _origin(self, name: str) -> str:
        return name if module_file(sys.modules.get(name)).startswith(self._installed) else ""

    def _own(self, names: set[str]) -> dict[str, str]:
        """The files of those modules that come neither from site-packages nor from the standard library."""
        files = {name: module_file(sys.modules.get(name)) for name in names - {"__mp_main__"}}
        return {
            name: os.path.abspath(file)
            for name, file in files.items()
            # Some libraries give made-up file names to modules, or generate modules in the temporary folder.
            if "/" in file and not file.startswith(self._installed + self._private[1:])
        }

    def bypassed_environ(self, function: str) -> None:
        if threading.get_ident() not in self._inside:
            self._stopped = self._stopped or f"the task calls os.{function} above the import"

    def wrote(self, name: str, value: str | None) -> None:
        steps = self._inside.get(threading.get_ident(), self._steps)
        steps.append(Step(self._origin(self._importing), variable=name, value=value))
        if steps is self._steps:
            self._stopped = self._stopped or self._excluded.get(f"${name}", "")

    def _fingerprint(self) -> Fingerprint | None:
        if not self.tracer.intact or self._depends_on_version or not {"--tgz", "mod"} <= self.arguments.keys():
            return None
        with self.tracer.paused():
            return self.bundle().fingerprint(self._progress, {file for file, _ in self._functions.copy()})

    def loaded(self) -> None:
        end = max((at + 1 for at, step in enumerate(self._steps) if step.module), default=0)
        body_steps = max(0, end - self._file_steps)
        later = self._steps[end:] if body_steps else self._steps[end : self._file_steps]
        fingerprint = self._fingerprint() if end else None
        self.tracer.stop()
        imported = sys.modules.keys() - self._before
        own = self._own(imported)
        paths = (*own.values(), *(os.path.abspath(entry) for entry in sys.path if isinstance(entry, str)))
        stdlib = os.path.dirname(os.__file__)
        self.finish(
            {
                "steps": self._steps[:end],
                "later": [step.variable for step in later],
                "body_steps": body_steps,
                "opening": opening_of(self.body).imports if self.body else [],
                "tasks_with_openings": tasks_with_openings(self.arguments.get("mod", "")),
                "reads_task": bool(self._variables_read & PER_TASK),
                "fingerprint": fingerprint,
                "not_preloaded": sorted(installed_libraries(imported - self._preloaded)),
                "skipped": self._skipped,
                "seconds": self._seconds if end else 0,
                "excluded": self._newly_excluded,
                "filters": sorted(self._filters),
                "own": sorted({name.partition(".")[0] for name in own}),
                "stamps": stamps_of(
                    path
                    for path in paths
                    if f"{path}/" in self._sites or not f"{path}/".startswith((*self._private, stdlib))
                ),
            }
        )


def _announce_imports(code: CodeType, sites: tuple[str, ...]) -> None:
    """Open the installed modules that this code names. If they have no bytecode yet, the server notices that, and
    compiles the later ones while the task imports the earlier ones; see images/compiler.py."""
    for name in code.co_names:
        for module in itertools.accumulate(name.split("."), os.path.join):
            for site, ending in itertools.product(sites, ("/__init__.py", ".py")):
                with contextlib.suppress(OSError, ValueError):
                    os.close(os.open(site + module + ending, os.O_RDONLY | os.O_NONBLOCK))


def _importer() -> str:
    """The module whose code started the current import."""
    names = (str(frame.f_globals.get("__name__")) for frame, _ in traceback.walk_stack(sys._getframe()))
    return next((name for name in names if not name.startswith(("importlib", "_frozen_", "_wingbeat."))), "")
