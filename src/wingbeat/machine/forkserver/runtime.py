"""The loaded SDK and libraries that launches are forked from."""

from __future__ import annotations

import contextlib
import gc
import json
import os
import platform
import subprocess
import sys
import traceback
from collections.abc import Collection
from typing import Any, NamedTuple

from ...sdk.runtime import ports, type_plugins
from ...sdk.runtime.imports import IMPORTS
from ..system import host
from .caches import cache_converters, cache_entry_points, cache_parsers, cache_protocol_members
from .child import SDK_PROGRAMS, Environment, exit_after, needs_fresh_interpreter, reopen_stderr, run_program
from .loading import enclosing
from .reimports import Excluded, Preloaded
from .sdk import Sdk, Unforkable, adapt, load
from .shutdown import Shutdown
from .stamps import site_folders, stamps_of
from .startup import StartupHooks, initial_variables
from .variables import watch_reads


class Start(NamedTuple):
    """How a launch starts."""

    is_sdk: bool
    forked: bool
    """It runs in the loaded SDK instead of being executed."""
    note: str
    watch_threads: bool
    """It does not report when it is ready."""


class Runtime:
    def __init__(self, configuration: dict[str, Any]) -> None:
        reopen_stderr()
        self.configuration = configuration
        self.sdk: Sdk | None = None
        self.why = configuration.get("why", "")
        self.adapter: Any = load("_wingbeat_adapter", configuration["adapter"]) if configuration["adapter"] else None
        self._read_at_import: set[str] = set()
        self.set_at_startup: dict[str, str] = {}
        if configuration["mode"] == "fork":
            hooks = StartupHooks()
            stop_watching = watch_reads(self._note_read)
            try:
                self.sdk = Sdk(configuration["preload"])
                adapt(configuration["adapter"])
                stop_watching()
            except Unforkable as error:
                # A failed preload may leave threads behind. A fresh start of this file has none.
                hooks.wait()
                again = dict(configuration, mode="spawn", why=str(error))
                os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:-1], json.dumps(again)])
            hooks.wait()
            self._read_at_import |= hooks.read
            self.set_at_startup = hooks.written
        self.python_version, self.sdk_version = (
            (platform.python_version(), getattr(sys.modules["flyte"], "__version__", ""))
            if self.sdk is not None
            else versions(configuration["interpreter"])
        )
        if self.sdk is not None:
            cache_entry_points()
            type_plugins.defer()
            cache_protocol_members()
            cache_parsers(self.sdk.main)
            cache_converters()
            IMPORTS.prepare()
        self._freeze()
        self.preloaded: Preloaded | None = None
        self.stamps = stamps_of([*site_folders(), *IMPORTS.outside_files()])
        self.environment = Environment()

    def _note_read(self, variable: str) -> None:
        """Modules of --preload do not count: one that reads OMP_NUM_THREADS would stop every task from forking."""
        readers = {str(frame.f_globals.get("__name__")) for frame, _ in traceback.walk_stack(sys._getframe())}
        if not any(enclosing(module, readers) for module in self.configuration.get("forced", ())):
            self._read_at_import.add(variable)

    def describe(self) -> dict[str, Any]:
        return {
            "mode": "fork" if self.sdk is not None else "spawn",
            "why": self.why,
            "sdk": self.sdk_version,
            "python": self.python_version,
            "lean": self.sdk is not None and self.sdk.lean,
            "stamps": self.stamps,
        }

    def do_preload(self, request: dict[str, Any]) -> dict[str, Any]:
        """Become a warm zygote. Only before the first launch."""
        if self.sdk is None:
            raise Unforkable(self.why)
        try:
            self.preloaded = Preloaded(request["steps"])
        except Excluded as error:
            return {"packages": [], "stamps": {}, "excluded": error.modules}
        cache_entry_points()  # An import may have added a source of them.
        self._freeze(self.preloaded.untested)
        return self.preloaded.describe()

    def _freeze(self, untested: Collection[str] = ()) -> None:
        """Make forks of what is loaded now as cheap as possible."""
        self.shutdown = Shutdown(untested)
        gc.collect()
        gc.freeze()
        # In a child, evicting an entry of the type cache would copy the page that holds its name.
        (getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache)()
        host.collapse_heap()

    def fork_problem(self) -> str:
        """Why a fork made now could not use the loaded SDK; empty if it could."""
        try:
            if self.sdk is not None:
                Sdk.threads()
        except Unforkable as error:
            return f"in the preloaded one {error}"
        return ""

    def plan(self, argv: list[str], env: dict[str, str], fork_problem: str) -> Start:
        program = os.path.basename(argv[0])
        if program not in SDK_PROGRAMS or self.sdk is None:
            return Start(program in SDK_PROGRAMS, False, "", program == "a0")
        variable = needs_fresh_interpreter(env, self._read_at_import) or min(
            self.set_at_startup.keys() & env, default=""
        )
        if why := f"the environment sets {variable}" if variable else fork_problem:
            return Start(True, False, f"started with a fresh interpreter, because {why}", program == "a0")
        return Start(True, True, "", program == "a0" and not self.sdk.reports_ready)


class RecordingLaunch(Runtime):
    """A launch that left a warm zygote because its edited code does not fit it.

    It loads the SDK exactly as a zygote does, so that what it records holds for forks, and then runs its task."""

    def run(self) -> None:
        launch, pipe = self.configuration["launch"], self.configuration["pipe"]
        os.set_inheritable(pipe, False)
        env = {os.fsdecode(name): os.fsdecode(value) for name, value in initial_variables().items()}
        if launch["path"] is not None:
            env["PYTHONPATH"] = launch["path"]
        ports.install()
        exit_after(lambda: run_program(self, {**launch, "env": env, "interpreter": sys.executable}, True, pipe))


def versions(interpreter: str) -> tuple[str, str]:
    """The versions of Python and of the SDK (empty if it is missing) in an environment."""
    if interpreter == sys.executable:
        from importlib.metadata import version

        with contextlib.suppress(Exception):
            return platform.python_version(), version("flyte")
        return platform.python_version(), ""
    code = "import importlib.metadata as m, platform; print(platform.python_version()); print(m.version('flyte'))"
    output = subprocess.run([interpreter, "-c", code], capture_output=True, text=True, timeout=60).stdout
    python, _, sdk = output.strip().partition("\n")
    return python, sdk
