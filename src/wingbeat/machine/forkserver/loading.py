"""Watching a forked task or app from its start until its file is imported, before any task body runs."""

from __future__ import annotations

import contextlib
import importlib
import json
import os
from collections.abc import Callable, Container
from typing import Any, NamedTuple

from ...sdk import internals
from ...sdk.modules import LOADERS
from .libraries import PRIVATE_VARIABLES


class Step(NamedTuple):
    """Something that happened while a task's file was imported: a library import or a write to the environment."""

    origin: str
    """The installed module that did it; empty for the user's code."""
    module: str = ""
    variable: str = ""
    value: str | None = None
    """None if the variable was unset."""

    @property
    def package(self) -> str:
        return self.module.partition(".")[0]


class LoadWatcher:
    """Subclasses see each write to the environment, and the end of the load. All patches are undone by then."""

    def __init__(self, pipe: int) -> None:
        self._pipe = os.dup(pipe)
        self._pid = os.getpid()
        self.loading = False
        self.patches = contextlib.ExitStack()

    @property
    def active(self) -> bool:
        """False after the load, and in processes that the user's file forks."""
        return self._pid == os.getpid()

    def start(self, program: str) -> None:
        if internals.problem("task preloading" if program == "a0" else "app preloading"):
            self.finish({"cold": "this version of the SDK loads tasks differently"})
            return
        module, names = importlib.import_module(LOADERS[program][0]), LOADERS[program][1]
        for name in names:
            self.patch(module, name, self._load)
        for name in ("putenv", "unsetenv"):  # os.environ calls these
            self.patch(os, name, self._write)

    def patch(self, owner: Any, name: str, around: Callable[..., Any]) -> None:
        original = getattr(owner, name)

        @transparent
        def wrapper(*args: Any, **kwargs: Any) -> Any:
            return around(original, *args, **kwargs) if self.active else original(*args, **kwargs)

        def undo() -> None:
            if getattr(owner, name) is wrapper:
                setattr(owner, name, original)

        setattr(owner, name, wrapper)
        self.patches.callback(undo)

    def _write(self, original: Callable[..., None], name: Any, *value: Any) -> None:
        original(name, *value)
        if os.fsdecode(name) not in PRIVATE_VARIABLES:
            self.wrote(os.fsdecode(name), os.fsdecode(value[0]) if value else None)

    def _load(self, original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        self.loading = True
        self.starting()
        try:
            result = original(*args, **kwargs)
        except BaseException:
            if self.active:
                self.failed()
            raise
        if self.active:
            self.loaded()
        return result

    def finish(self, report: dict[str, Any] | None = None) -> None:
        """The report goes through the zygote to the server."""
        self._pid = 0
        self.patches.close()
        with contextlib.suppress(OSError), open(self._pipe, "wb") as pipe:
            if report is not None:
                pipe.write(json.dumps(report).encode() + b"\n")

    def starting(self) -> None:
        """The task's file is about to run."""

    def wrote(self, name: str, value: str | None) -> None:
        raise NotImplementedError

    def loaded(self) -> None:
        raise NotImplementedError

    def failed(self) -> None:
        self.finish()


def transparent(function: Callable[..., Any]) -> Callable[..., Any]:
    """Have tracebacks and the stack levels of warnings skip this function, as they skip the import machinery."""
    function.__code__ = function.__code__.replace(co_filename="<frozen importlib._bootstrap>")
    return function


def filter_name(entry: Any) -> str:
    """Identifies a warning filter between processes."""
    return f"{entry[0]}:{entry[2].__name__}"


def enclosing(module: str, names: Container[str]) -> str:
    """The module, or the package around it, that is in `names`; empty if there is none."""
    while module and module not in names:
        module = module.rpartition(".")[0]
    return module
