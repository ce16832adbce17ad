"""In a task on the plain path: recording which libraries its file imports, and which variables it sets around them."""

from __future__ import annotations

import os
import sys
import threading
import traceback
import warnings
from collections.abc import Callable
from importlib.machinery import PathFinder
from typing import Any

from . import libraries
from .loading import LoadWatcher, Step, transparent
from .stamps import module_file, site_folders, stamps_of

_OF_THE_SDK = ("wingbeat", "cloudpickle")


class Recorder(LoadWatcher):
    """Its report is a `Profile` of machine/pool/preloading.py."""

    def __init__(self, pipe: int, tmp: str) -> None:
        super().__init__(pipe)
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
        self._state = _import_state()

    def start(self, program: str) -> None:
        # Both the import statement and importlib call this for every module that is not loaded yet.
        self.patch(sys.modules["_frozen_importlib"], "_find_and_load", self._import)
        for name in libraries.FORK_SAFE & self._before:
            if type(sys.modules[name]).__name__ == "_LazyModule":  # the SDK's stand-ins for pandas and pyarrow
                self._before.remove(name)
                self.patch(object.__getattribute__(sys.modules[name], "__spec__").loader, "exec_module", self._lazy)
        super().start(program)

    @transparent
    def _lazy(self, original: Callable[..., Any], module: Any) -> Any:
        return self._import(transparent(lambda _: original(module)), object.__getattribute__(module, "__name__"))

    @transparent
    def _import(self, original: Callable[..., Any], name: str, *args: Any, **kwargs: Any) -> Any:
        package, thread = name.partition(".")[0], threading.get_ident()
        if thread in self._inside:
            return original(name, *args, **kwargs)
        if package not in libraries.FORK_SAFE:
            return self._import_other(original, name, *args, **kwargs)
        self._stopped = self._stopped or next(
            (why for why, now in _import_state().items() if now != self._state[why]), ""
        )
        before = set(sys.modules)
        self._inside[thread] = []
        try:
            module = original(name, *args, **kwargs)
        finally:
            writes = self._inside.pop(thread)
        self._state = _import_state()
        self._stopped = self._stopped or self._obstacle({package, *(sys.modules.keys() - before)})
        if self._stopped:
            self._skipped[package] = self._stopped
            self._steps += writes  # Each attempt imports this library, so its writes are the task's.
        else:
            self._steps.append(Step(self._origin(_importer()), name))
        return module

    @transparent
    def _import_other(self, original: Callable[..., Any], name: str, *args: Any, **kwargs: Any) -> Any:
        known, outer, self._importing = set(self._skipped), self._importing, name
        try:
            module = original(name, *args, **kwargs)
        finally:
            self._importing = outer
        if "." not in name and name not in self._before and module_file(module).startswith(self._sites):
            for dependency in self._skipped.keys() - known - libraries.FORK_SAFE:
                del self._skipped[dependency]
            if self.loading and name not in _OF_THE_SDK:
                self._skipped[name] = "not known to be fork-safe"
        return module

    def _origin(self, name: str) -> str:
        return name if module_file(sys.modules.get(name)).startswith(self._installed) else ""

    def _obstacle(self, new: set[str]) -> str:
        if own := self._own(new):
            return f"{min(own)} is the task's own module or an editable install"
        return libraries.obstacle({name.partition(".")[0] for name in new})

    def _own(self, names: set[str]) -> dict[str, str]:
        """The files of those modules that come neither from site-packages nor from the standard library."""
        files = {name: module_file(sys.modules.get(name)) for name in names - {"__mp_main__"}}
        return {
            name: os.path.abspath(file)
            for name, file in files.items()
            # Some libraries give made-up file names to modules, or generate modules in the temporary folder.
            if "/" in file and not file.startswith(self._installed + self._private[1:])
        }

    def wrote(self, name: str, value: str | None) -> None:
        steps = self._inside.get(threading.get_ident(), self._steps)
        steps.append(Step(self._origin(self._importing), variable=name, value=value))

    def loaded(self) -> None:
        end = max((at + 1 for at, step in enumerate(self._steps) if step.module), default=0)
        own = self._own(sys.modules.keys() - self._before)
        paths = (*own.values(), *(os.path.abspath(entry) for entry in sys.path if isinstance(entry, str)))
        stdlib = os.path.dirname(os.__file__)
        self.finish(
            {
                "steps": self._steps[:end],
                "later": [step.variable for step in self._steps[end:]],
                "skipped": self._skipped,
                "own": sorted({name.partition(".")[0] for name in own}),
                "stamps": stamps_of(
                    path
                    for path in paths
                    if f"{path}/" in self._sites or not f"{path}/".startswith((*self._private, stdlib))
                ),
            }
        )


def _importer() -> str:
    """The module whose code started the current import."""
    names = (str(frame.f_globals.get("__name__")) for frame, _ in traceback.walk_stack(sys._getframe()))
    return next((name for name in names if not name.startswith(("importlib", "_frozen_", "_wingbeat."))), "")


def _import_state() -> dict[str, object]:
    """What changes the outcome of an import and cannot be replayed, by the reason to give when the task changes it."""
    finders: list[Any] = list(sys.meta_path)
    return {
        "the task installs an import hook": finders[: finders.index(PathFinder)] if PathFinder in finders else None,
        "the task blocks a module": [name for name, module in sys.modules.copy().items() if module is None],
        "the task uses gevent or eventlet": "gevent" in sys.modules or "eventlet" in sys.modules,
        "the task turns warnings into errors": [each for each in warnings.filters if each[0] == "error"],
        "the task sets its CPU affinity": os.sched_getaffinity(0),
    }
