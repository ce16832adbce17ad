"""Detects what a task's file does above an import that could change the outcome of that import."""

from __future__ import annotations

import contextlib
import itertools
import logging
import os
import sys
import warnings
from importlib.machinery import PathFinder
from typing import Any

from . import state
from .options import library_options

_CANARY = "wingbeat-canary"
"""No task names this logger, so it changes only if the task configures every logger that exists."""


class Interference:
    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        """Create it just before the file starts to run."""
        self.with_any = ""
        """Why no further import can be preloaded."""
        self.with_untested = ""
        """Why only tested libraries can, which are known not to depend on it."""
        logging.getLogger(_CANARY)
        cleanup.callback(logging.root.manager.loggerDict.pop, _CANARY, None)
        self._modules = state.Snapshot()
        self._modules.add(name for name in list(sys.modules) if not name.startswith(("flyte", "_wingbeat", "__")))
        self._preloaded: set[str] = set()
        """The libraries that preloaded imports have loaded."""
        self._others = state.Snapshot()
        """The libraries that each attempt imports. A change in one matters only if a preloaded import needs it."""
        self._changed_others: dict[str, str] = {}
        self.needed: set[str] = set()
        """The packages that preloaded imports have asked for, loaded or not."""
        self._configured: set[str] = set()
        self._import_state, self._settings, self._loggers = _import_state(), state.settings(), state.loggers()
        self._substitutes = _substitutes()

    def before_import(self, *, by_sdk: bool = False) -> None:
        """Everything that has changed since the last import is the task's doing. `by_sdk` excepts the data of
        libraries: the SDK fills their caches while it reads the inputs."""
        anything = [why for why, now in _import_state().items() if now != self._import_state[why]]
        changed = self._changed()
        self._configured.update(changed)
        if f"the logger {_CANARY}" in changed:
            anything.append("the task configures all existing loggers above the import")
        anything += [f"the task changes {name} above the import" for name in changed if name in library_options()]
        untested = [name for name in changed if name in self._settings and name not in state.RANDOM]
        untested += [f"the module {name}" for name in _substitutes() - self._substitutes]
        for name, is_code in self._modules.changes():
            if is_code:
                anything.append(f"the task replaces {name} above the import")
            elif name.partition(".")[0] in self._preloaded and not by_sdk:
                anything.append(f"the task changes {name} above the import")
        for name, is_code in self._others.changes():
            if is_code or not by_sdk:
                self._changed_others.setdefault(name.partition(".")[0], name)
        self.with_any = self.with_any or next(iter(anything), "")
        if untested and not self.with_untested:
            self.with_untested = f"the task changes {untested[0]} above the import"

    def after_import(self, modules: set[str]) -> None:
        """Takes the modules that it has loaded. Preloading would reverse the order of two changes to one setting."""
        if both := self._configured.intersection(self._changed()):
            self.with_any = self.with_any or f"both the task and the import change {min(both)}"
        self.needed.update(name.partition(".")[0] for name in modules)
        if modules and (changed := [name for each, name in self._changed_others.items() if each in self.needed]):
            self.with_any = self.with_any or f"the task changes {changed[0]} above the import"
        list(itertools.chain(self._modules.changes(), self._others.changes()))
        standard = {name for name in modules if name.partition(".")[0] in sys.stdlib_module_names}
        self._modules.add(standard)
        self._modules.add(modules - standard, deep=True)
        self._preloaded.update(name.partition(".")[0] for name in modules - standard)
        self._import_state, self._substitutes = _import_state(), _substitutes()

    def after_plain_import(self, package: str) -> None:
        """Watch an installed or standard package that is not preloaded."""
        loaded = (name for name in list(sys.modules) if name == package or name.startswith(f"{package}."))
        new = [name for name in loaded if name not in self._modules and name not in self._others]
        if package in sys.stdlib_module_names:
            self._modules.add(new)
        else:
            self._others.add(new, deep=True)

    def ignore_changes(self) -> None:
        """Only the SDK has run since the last call."""
        self._changed()
        self.after_import(set())

    def _changed(self) -> list[str]:
        settings, loggers, new = self._settings, self._loggers, state.logger_settings(logging.Logger(""))
        self._settings, self._loggers = state.settings(), state.loggers()
        return [
            *(name for name, now in self._settings.items() if settings.get(name, now) != now),
            *(f"the logger {name}" for name, now in self._loggers.items() if loggers.get(name, new) != now),
        ]


def _substitutes() -> set[str]:
    """Entries of `sys.modules` that are mocks or other modules."""
    return {
        name
        for name, module in sys.modules.copy().items()
        if "." not in name
        and not name.startswith(("_", "cython"))
        and getattr((state.attributes(module) or {}).get("__spec__"), "name", "") != name
    }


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
