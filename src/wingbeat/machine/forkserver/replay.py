"""In a warm zygote: replaying the recorded imports."""

from __future__ import annotations

import contextlib
import importlib
import os
import sys
import warnings
from typing import Any, NamedTuple

from ..system import host
from . import libraries
from .loading import Step
from .sdk import Sdk, Unforkable
from .stamps import module_file, site_folders, stamps_of


class Effect(NamedTuple):
    """What a step changed outside its library. It is undone in the zygote, and redone when a task reaches the step."""

    step: Step
    variables: dict[str, str | None]
    first_filters: list[Any]
    last_filters: list[Any]
    """Warning filters that it put before and after the existing ones."""
    packages: set[str]
    """The listed libraries that it loaded."""


class Preloaded:
    """Imports the libraries. Raises Unforkable, or what an import raises; the zygote is then of no use."""

    def __init__(self, steps: list[list[Any]]) -> None:
        self.tmp = os.environ.get("TMPDIR", "")
        modules, descriptors, initial = set(sys.modules), len(host.open_descriptors()), dict(os.environ)
        filters = list(warnings.filters)
        self.effects = [_run(Step(*step)) for step in steps]
        for name, loaded in libraries.ON_FIRST_USE.items():
            if sys.modules.keys() >= set(loaded):
                with contextlib.suppress(ImportError):  # another version
                    importlib.import_module(name)
        self.origins = {each.step.origin for each in self.effects} & sys.modules.keys()
        """Their steps are not repeated by a task, because these modules are loaded already."""
        set_filters(filters)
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


def _run(step: Step) -> Effect:
    if not step.module:
        apply({step.variable: step.value})
        return Effect(step, {step.variable: step.value}, [], [], set())
    before, loaded = list(warnings.filters), _loaded()
    variables = _import(step.module)
    after = list(warnings.filters)
    cut = after.index(before[0]) if before and before[0] in after else len(after)
    return Effect(
        step, variables, after[:cut], [each for each in after[cut:] if each not in before], _loaded() - loaded
    )


def _loaded() -> set[str]:
    return {
        name for name in libraries.FORK_SAFE & sys.modules.keys() if type(sys.modules[name]).__name__ != "_LazyModule"
    }


def set_filters(filters: list[Any]) -> None:
    warnings.resetwarnings()  # also invalidates the record of warnings already shown
    warnings.filters.extend(filters)  # type: ignore[attr-defined]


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
