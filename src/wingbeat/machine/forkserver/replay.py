"""In a warm zygote: replaying the recorded imports, and checking that each forked task would have made the same."""

from __future__ import annotations

import importlib
import os
import pkgutil
import sys
from collections.abc import Callable, Iterable
from typing import Any

from .. import host
from . import libraries
from .loading import LoadWatcher
from .sdk import Sdk, Unforkable
from .stamps import module_file, site_folders, stamps_of


class Preloaded:
    """Imports the libraries. Raises Unforkable, or what an import raises; the zygote is then of no use."""

    def __init__(self, steps: list[list[Any]]) -> None:
        self.writes: list[tuple[str, str | None]] = []
        self.effects: list[dict[str, str | None]] = [{}]
        """What the libraries wrote to the environment: before the task's first write, and after each."""
        self.tmp = os.environ.get("TMPDIR", "")
        modules, descriptors, initial = set(sys.modules), len(host.open_descriptors()), dict(os.environ)
        changes = []
        for module, name, value in steps:
            changes.append({name: value} if name else _import(module))
            apply(changes[-1])
        for (module, name, value), change in zip(steps, changes, strict=True):
            if module in sys.modules:  # a library, or a dependency that the file had imported ahead of it
                self.effects[-1].update(change)
            else:
                self.writes.append((name, value))
                self.effects.append({})
        os.environ.clear()
        os.environ.update(initial)
        if len(host.open_descriptors()) > descriptors:
            # This is also how an initialized CUDA driver shows: it keeps /dev/nvidia* open.
            raise Unforkable("the import left a file, socket or device open")
        if "torch" in sys.modules and sys.modules["torch"].cuda.is_initialized():
            raise Unforkable("the import initialized CUDA")
        if (pid := os.fork()) == 0:  # OpenBLAS stops its threads at a fork, and restarts them on demand
            os._exit(0)
        os.waitpid(pid, 0)
        Sdk.threads()
        self.packages = {name.partition(".")[0] for name in sys.modules.keys() - modules}

    def describe(self) -> dict[str, Any]:
        sites = tuple(site_folders())
        files = (module_file(each) for name, each in sys.modules.items() if name.partition(".")[0] in self.packages)
        return {"packages": sorted(self.packages), "stamps": stamps_of(f for f in files if f.startswith(sites))}


def _import(name: str) -> dict[str, str | None]:
    """Returns what the import changed in the environment."""
    ours, before = libraries.import_variables(), dict(os.environ)
    os.environ.update(ours)
    vars(importlib.import_module(name.partition(".")[0]))  # triggers the SDK's lazy stand-in
    importlib.import_module(name)
    apply(dict.fromkeys(ours))
    return {each: os.environ.get(each) for each in {*before, *os.environ} if os.environ.get(each) != before.get(each)}


def apply(changes: dict[str, str | None]) -> None:
    for name, value in changes.items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value


def top_level_modules(folders: Iterable[str]) -> set[str]:
    """The modules and regular packages in these folders or archives."""
    return {found.name for found in pkgutil.iter_modules([os.path.abspath(each) for each in folders])} - {"__main__"}


class Verifier(LoadWatcher):
    """A library cannot be imported twice in one process. So if the task's file departs from the recording, the process
    restarts as a fresh interpreter. Only the top of the file has run by then."""

    def __init__(self, pipe: int, preloaded: Preloaded, later: list[str], restart: Callable[[], None]) -> None:
        """`later` names the variables that the file sets after its last library import, to any value."""
        super().__init__(pipe)
        self._preloaded = preloaded
        self._names = [*(name for name, _ in preloaded.writes), *later]
        self._restart = restart
        self._count = 0
        self._applying = False

    def start(self, program: str) -> None:
        self._path = {".", os.getcwd(), *sys.path, *os.environ.get("_F_SYS_PATH", "").split(":")}
        self._tmp = os.environ.get("TMPDIR", "")
        self._apply_effects()
        super().start(program)

    def _apply_effects(self) -> None:
        self._applying = True
        for name, value in self._preloaded.effects[self._count].items():
            apply({name: value.replace(self._preloaded.tmp, self._tmp) if value and self._preloaded.tmp else value})
        self._applying = False

    def wrote(self, name: str, value: str | None) -> None:
        if self._applying:
            return
        at, writes = self._count, self._preloaded.writes
        if self._names[at : at + 1] != [name] or (at < len(writes) and writes[at][1] != value):
            self._give_up(f"the task's file sets {name} differently between attempts")
        self._count += 1
        if at < len(writes):
            self._apply_effects()

    def loaded(self) -> None:
        if self._count < len(self._names):
            self._give_up(f"the task's file sets {self._names[self._count]} differently between attempts")
        added = [entry for entry in sys.path if isinstance(entry, str) and entry not in self._path]
        if shadowed := top_level_modules(added) & self._preloaded.packages:
            self._give_up(f"the task has its own {min(shadowed)}")
        self.finish()

    def failed(self) -> None:
        self._give_up("the task's file failed to import with them")

    def _give_up(self, reason: str) -> None:
        self.finish({"cold": reason, "restarted": True})
        self._restart()
