"""Preloading the Flyte SDK so that it can be forked."""

from __future__ import annotations

import atexit
import contextlib
import contextvars
import gc
import importlib
import importlib.util
import inspect
import os
import signal
import sys
import tarfile
import threading
import time
from collections.abc import Callable
from typing import Any

from .. import host

PRELOAD = (
    "flyte",
    "flyte.errors",
    "flyte.storage",
    "flyte.report",
    "flyte.remote",
    "flyte._bin.runtime",
    "flyte._initialize",
    "flyte._internal.controllers.remote",
    "flyte._internal.controllers.remote._controller",
    "flyte._internal.controllers.remote._client",
    "flyte._internal.resolvers.default",
    "flyte._internal.runtime.entrypoints",
    "flyte._internal.runtime.taskrunner",
    "flyte.remote._client.controlplane",
    # What these and their libraries import only when they are first used:
    "docstring_parser",
    "faulthandler",
    "flyte._utils.asyncify",
    "flyte.git",
    "flyte.remote._client.auth._interceptors.default_metadata",
    "flyte.remote._client.auth._interceptors.retry",
    "opentelemetry.metrics",
    "opentelemetry.propagate",
    "opentelemetry.trace",
    "pyqwest._glue",
)
SMALL_ARCHIVE = 1024 * 1024


class Unforkable(Exception):
    """The SDK in this environment cannot be preloaded and forked; the message says why."""


class Sdk:
    """The preloaded SDK: what is stopped before a fork, and started again in the child."""

    def __init__(self, extra: list[str]) -> None:
        for name in PRELOAD[:6]:
            try:
                importlib.import_module(name)
            except Exception as error:
                raise Unforkable(f"importing {name} failed: {type(error).__name__}: {error}") from error
        for name in (*PRELOAD[6:], *extra):
            # The inner modules only save time; a name that another SDK version lacks is no reason to stop.
            with contextlib.suppress(Exception):
                importlib.import_module(name)
        try:
            self.main = sys.modules["flyte._bin.runtime"].main
            api = importlib.import_module("flyte.syncify._api")
            kind = api._BackgroundLoop
            self.configured = getattr(api, "_configured_loops", None)
            self.loops = [thing for thing in gc.get_objects() if type(thing) is kind]
            for loop in self.loops:
                atexit.unregister(loop.stop)
                loop.stop()
                loop.thread.join(5)
                loop.loop.close()
            if not self.loops or self.main.name != "a0" or not callable(self.main.main):
                raise Unforkable("its runtime has no `a0` command or no background loop")
        except Unforkable:
            raise
        except Exception as error:
            raise Unforkable(f"its internals have changed: {type(error).__name__}: {error}") from error
        self.entrypoints = sys.modules.get("flyte._internal.runtime.entrypoints")
        self.reports_ready = callable(getattr(self.entrypoints, "load_and_run_task", None))
        self.lean = skip_unused_tls()
        skip_git()
        compile_expressions()
        unpack_here()
        note_only_places()
        warn_of_nothing_usual()
        self.threads()
        self.probe()

    @staticmethod
    def threads() -> None:
        """Make sure that there is one thread. A joined one may still be on its way out of the kernel: wait for that."""
        give_up = time.monotonic() + 5.0
        while (count := host.thread_count(os.getpid())) != 1:
            if threading.active_count() > 1 or time.monotonic() > give_up:
                if threading.active_count() > 1:
                    count = threading.active_count()  # The kernel's count may still include a joined thread.
                names = ", ".join(thread.name for thread in threading.enumerate())
                raise Unforkable(f"{count} threads are running ({names}), and forking requires exactly one")
            time.sleep(0.001)

    def revive(self) -> None:
        """In the child: start again what was stopped."""
        if self.configured is not None:
            self.configured.clear()
        for loop in self.loops:
            loop.__init__(loop.thread.name)

    def probe(self) -> None:
        """Fork once and call through the SDK's background loop, as every task does."""
        pid = os.fork()
        if pid == 0:
            code = 1
            try:
                signal.alarm(10)
                self.revive()

                async def answer() -> int:
                    return 42

                from flyte.syncify import syncify

                code = 0 if syncify(answer)() == 42 else 1
            finally:
                os._exit(code)
        _, status = os.waitpid(pid, 0)
        if status != 0:
            raise Unforkable(f"a forked copy of it did not work (wait status {status})")

    def on_ready(self, call: Callable[[], None]) -> None:
        """Call when the runtime is up and is about to load the task."""
        inner = self.entrypoints.load_and_run_task  # type: ignore[union-attr]

        def load_and_run_task(*args: Any, **kwargs: Any) -> Any:
            call()
            return inner(*args, **kwargs)

        self.entrypoints.load_and_run_task = load_and_run_task  # type: ignore[union-attr]


def skip_unused_tls() -> bool:
    """Plain http needs no root certificates and no session for logins, and loading both for two clients is most of
    what a trivial action costs. Only sessions that the SDK itself calls insecure, to an http:// address, go without."""
    try:
        session: Any = importlib.import_module("flyte.remote._client.auth._session")
        resolve, certificates, login = (
            session._resolve_tls_ca_cert,
            session._supports_system_certs,
            session.get_async_session,
        )
    except Exception:
        return False
    plain: contextvars.ContextVar[bool] = contextvars.ContextVar("wingbeat_plain_http", default=False)

    async def resolve_tls(endpoint: str, **kwargs: Any) -> Any:
        # The first thing each new session does, in the task that goes on to build the two clients.
        plain.set(bool(kwargs.get("insecure")) and str(endpoint).startswith("http://"))
        return await resolve(endpoint, **kwargs)

    session._resolve_tls_ca_cert = resolve_tls
    session._supports_system_certs = lambda: not plain.get() and certificates()
    session.get_async_session = lambda **kwargs: None if plain.get() else login(**kwargs)
    return True


def skip_git() -> None:
    """Looking for its configuration, the SDK asks git for the repository around the working folder. That folder is
    ours: there is none, or it is one that has nothing to do with the task; and the question costs a process."""
    reader = sys.modules.get("flyte.config._reader")
    if hasattr(reader, "_config_path_from_git_root"):
        reader._config_path_from_git_root = lambda: None  # type: ignore[union-attr]


def compile_expressions() -> None:
    """Each task with a type or a text is described from its docstring, by a parser that compiles its regular
    expressions when it is used: a third of a trivial task. One use here, and every fork finds them compiled."""
    parser = sys.modules.get("docstring_parser")
    with contextlib.suppress(Exception):
        parser.parse("Do it.\n\nArgs:\n    x (int): what.\n\nReturns:\n    int: it.\n")  # type: ignore[union-attr]
        parser.parse("")  # type: ignore[union-attr]


def note_only_places() -> None:
    """Each app environment notes where in the code it was made. With that comes a search for the line of source, which
    touches every module there is, so that those that wait to be used first (pandas, pyarrow) are all loaded: 0.4 s for
    a line that nobody reads."""
    environments = sys.modules.get("flyte.app._app_environment")
    if not hasattr(environments, "inspect"):
        return

    class Inspect:
        def __getattr__(self, name: str) -> Any:
            return getattr(inspect, name)

        def getframeinfo(self, frame: Any, context: int = 0) -> Any:
            return inspect.getframeinfo(frame, context=0)

    environments.inspect = Inspect()  # type: ignore[union-attr]


def warn_of_nothing_usual() -> None:
    """The SDK warns in each task's log that the task has started and that it has ended. The log says both already, and
    of a small task they would be most of it."""
    import logging

    usual = ("Flyte runtime started for action", "Flyte runtime completed for action")
    logging.getLogger("flyte").addFilter(lambda record: not str(record.msg).startswith(usual))


def unpack_here() -> None:
    """The SDK unpacks a task's code by `tar`, which starts `gzip`: two processes, where the code of most tasks is a
    few kilobytes. Small archives are unpacked in the task's process; what that will not do is left to `tar`."""
    bundle = sys.modules.get("flyte._code_bundle.bundle")
    original = getattr(bundle, "_extract_tar", None)
    if original is None:
        return

    async def extract(archive: Any, dest: Any) -> None:
        try:
            if os.stat(archive).st_size <= SMALL_ARCHIVE:
                with tarfile.open(archive) as opened:
                    opened.extractall(dest, filter="tar")
                return
        except Exception:
            pass
        await original(archive, dest)

    bundle._extract_tar = extract  # type: ignore[union-attr]


def load(name: str, path: str) -> Any:
    """The module in the file at `path`; nothing else can import it."""
    spec = importlib.util.spec_from_file_location(name, path)
    if spec is None or spec.loader is None:
        raise Unforkable(f"{path} cannot be loaded")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def adapt(path: str) -> None:
    """Load the file at `path` and call its `install`, which changes the preloaded SDK and answers why it could not."""
    if not path:
        return
    why_not = load("_wingbeat_adapter", path).install()
    if why_not:
        print(f"wingbeat: {path}: {why_not}", file=sys.stderr)
