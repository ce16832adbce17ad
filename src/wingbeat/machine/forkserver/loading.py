"""Watching a forked task or app from its start until its file, and the opening of its body, are imported."""

from __future__ import annotations

import contextlib
import enum
import importlib
import itertools
import json
import os
import sys
import threading
from collections.abc import Callable, Container, Iterable
from types import CodeType, FrameType
from typing import Any, NamedTuple

from ...sdk.modules import LOADERS
from .fingerprints import UnpackedBundle
from .libraries import PRIVATE_VARIABLES, TESTED
from .openings import body_of, opening_of
from .stamps import module_file, site_folders
from .tracing import CallTracer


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


class LoadStage(enum.Enum):
    FILE = enum.auto()
    INPUTS = enum.auto()
    """The file is imported, and the SDK prepares the call."""
    BODY = enum.auto()


class LoadWatcher:
    """Subclasses see each write to the environment, and the end of the load. `finish` undoes all patches.

    If a subclass `follows_body`, the load extends over the imports that open the task's body. They run where they are
    written. The load always ends before any other line of the body, and before any of the user's code that precedes it.
    """

    def __init__(self, pipe: int) -> None:
        self._pipe = os.dup(pipe)
        self._pid = os.getpid()
        self._ending = threading.RLock()
        self.loading = False
        self.patches = contextlib.ExitStack()
        self.stage = LoadStage.FILE
        self.body: CodeType | None = None
        """Of a task that opens with imports, once its file is imported."""
        self.folder = os.getcwd()
        self.arguments: dict[str, str] = {}
        """Each word of the command, with the one that follows it."""
        self.tracer = CallTracer(self._called)
        self.patches.callback(self.tracer.stop)

    @property
    def active(self) -> bool:
        """False after the load, and in processes that the user's file forks."""
        return self._pid == os.getpid()

    def start(self, program: str) -> None:
        from ...sdk import internals  # A Slurm job's supervisor imports this module, and has no use for the table.

        if internals.problem("task preloading" if program == "a0" else "app preloading"):
            self.finish({"cold": "this version of the SDK loads tasks differently"})
            return
        self.arguments = dict(itertools.pairwise(sys.argv))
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
            if sys._getframe(2).f_globals is not vars(os):
                self.bypassed_environ(original.__name__)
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
            self.body = body_of(result)
            if self.follows_body():
                self.stage = LoadStage.INPUTS
            else:
                self.loaded()
        return result

    def _called(self, frame: FrameType) -> Any:
        if not self.active:
            self.tracer.stop()
        elif self.stage is not LoadStage.INPUTS:
            self.running(frame.f_code)
        elif frame.f_code is self.body:
            self.stage, self._opening_end = LoadStage.BODY, opening_of(frame.f_code).end
            self.entering_body()
            return self._trace_body
        else:  # such as the validator of an input
            self._end()
        return None

    def _trace_body(self, frame: FrameType, event: str, argument: object) -> Any:
        if event == "line" and frame.f_lasti < self._opening_end:
            return self._trace_body
        frame.f_trace = None
        self._end()
        return None

    def _end(self) -> None:
        """The body and a thread that the file has started may get here together."""
        with self._ending:
            if self.active:
                self.loaded()

    def bundle(self) -> UnpackedBundle:
        archive = os.path.join(
            self.folder, self.arguments.get("--dest", "."), os.path.basename(self.arguments["--tgz"])
        )
        return UnpackedBundle(self.folder, os.path.relpath(archive, self.folder))

    def finish(self, report: dict[str, Any] | None = None) -> None:
        """The report goes through the zygote to the server."""
        self._pid = 0
        self.patches.close()
        with contextlib.suppress(OSError), open(self._pipe, "wb") as pipe:
            if report is not None:
                pipe.write(json.dumps(report).encode() + b"\n")

    def starting(self) -> None:
        """The task's file is about to run."""

    def running(self, code: CodeType) -> None:
        """The tracer has seen a call of the user's code."""

    def follows_body(self) -> bool:
        """The file is imported. True needs an intact tracer."""
        return False

    def entering_body(self) -> None:
        """The task's function is about to run."""

    def bypassed_environ(self, function: str) -> None:
        """The next write is seen by native code, but not in `os.environ`."""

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


def installed_libraries(modules: Iterable[str]) -> set[str]:
    """The installed packages among these modules, and the tested libraries that any of them belongs to."""
    sites, found = tuple(site_folders()), set()
    for name in modules:
        package = name.partition(".")[0]
        if (name == package or package in TESTED) and module_file(sys.modules.get(name)).startswith(sites):
            found.add(package)
    return found


def filter_name(entry: Any) -> str:
    """Identifies a warning filter between processes."""
    return f"{entry[0]}:{entry[2].__name__}"


def enclosing(module: str, names: Container[str]) -> str:
    """The module, or the package around it, that is in `names`; empty if there is none."""
    while module and module not in names:
        module = module.rpartition(".")[0]
    return module
