"""Patches that shorten the start of a task in a zygote, a Slurm job or a pod.

Each is skipped on an SDK that it does not fit. Pods get this file through `bundle.py`.
"""

from __future__ import annotations

import atexit
import contextlib
import contextvars
import functools
import gc
import importlib
import inspect
import os
import sys
import tarfile
from collections.abc import Callable, Iterator
from typing import Any

from ..needs import PLAIN_HTTP, unmet
from .lazy_clients import defer_controller, defer_service_clients

SMALL_ARCHIVE = 1024 * 1024
_CONTROLLER = "flyte._internal.controllers.remote._core:Controller"
NEEDS = {
    "plain HTTP without TLS set-up": PLAIN_HTTP,
    "service clients on first use": ("def flyte.remote._client.controlplane:ClientSet(session_cfg)!",),
    "controller thread on first use": (
        f"def {_CONTROLLER}(client_coro)",
        f"attribute {_CONTROLLER}._client_coro",
        f"def {_CONTROLLER}._start(self)!",
        f"def {_CONTROLLER}._run_coroutine_in_controller_thread(self,coro)!",
        f"async {_CONTROLLER}.watch_for_errors(self)!",
        f"async {_CONTROLLER}._finalize_parent_action",
        f"async {_CONTROLLER}.stop",
        "flyte.syncify:syncify._bg_loop.loop",
        "def,async flyte._internal.runtime.entrypoints:load_and_run_task",  # Or that thread signals the start.
    ),
    "configuration without git": ("def flyte.config._reader:_config_path_from_git_root()!",),
    "unpacking without tar": ("async flyte._code_bundle.bundle:_extract_tar(archive,dest)!",),
}
APP_NEEDS = ("def flyte.app._app_environment:inspect.getframeinfo",)


def install() -> set[str]:
    """In a zygote: apply those that fit, and return their names in the table of internals."""
    compile_expressions()
    warn_of_nothing_usual()
    applied = _patch(own_folder=True)
    if "flyte.app._app_environment" in sys.modules and not unmet(APP_NEEDS):  # Only zygotes of apps import it.
        note_only_places()
        applied.add("app definition without source lookup")
    return applied


@contextlib.contextmanager
def starting_one_task(*, own_folder: bool) -> Iterator[None]:
    """In a new interpreter: import and patch the SDK, and run the block, without the cycle collector. What they create
    is left out of collections until the exit. `own_folder` says that Wingbeat has made the working folder."""
    enabled = gc.isenabled()
    gc.disable()
    try:
        _patch(own_folder=own_folder)
        yield
    finally:
        gc.freeze()
        atexit.register(gc.unfreeze)  # Or the task's objects that the SDK refers to would never be finalized.
        if enabled:
            gc.enable()


def _patch(*, own_folder: bool) -> set[str]:
    patches: dict[str, Callable[[], object]] = {
        "plain HTTP without TLS set-up": skip_unused_tls,
        "service clients on first use": defer_service_clients,
        "controller thread on first use": defer_controller,
        "unpacking without tar": unpack_here,
    }
    if own_folder:
        patches["configuration without git"] = skip_git
    fitting = {feature for feature in patches if not unmet(NEEDS[feature])}
    for feature in fitting:
        patches[feature]()
    return fitting


def skip_unused_tls(applies_to: Callable[[str], bool] = lambda url: url.startswith("http://")) -> bool:
    """Plain http needs no root certificates and no session for logins, and loading both for two clients is most of
    what a trivial action costs. Only sessions that the SDK itself calls insecure, to an http:// address, go without."""
    session: Any = importlib.import_module("flyte.remote._client.auth._session")
    resolve, certificates, login = (
        session._resolve_tls_ca_cert,
        session._supports_system_certs,
        session.get_async_session,
    )
    plain: contextvars.ContextVar[bool] = contextvars.ContextVar("wingbeat_plain_http", default=False)

    @functools.wraps(resolve)
    async def resolve_tls(endpoint: str, **kwargs: Any) -> Any:
        # The first thing each new session does, in the task that goes on to build the two clients.
        plain.set(bool(kwargs.get("insecure")) and applies_to(str(endpoint)))
        return await resolve(endpoint, **kwargs)

    session._resolve_tls_ca_cert = resolve_tls
    session._supports_system_certs = lambda: not plain.get() and certificates()
    session.get_async_session = lambda **kwargs: None if plain.get() else login(**kwargs)
    return True


def skip_git() -> None:
    """Looking for its configuration, the SDK asks git for the repository around the working folder. That folder is
    ours: there is none, or it is one that has nothing to do with the task; and the question costs a process."""
    reader: Any = importlib.import_module("flyte.config._reader")
    reader._config_path_from_git_root = lambda: None


def compile_expressions() -> None:
    """Each task with a type or a text is described from its docstring, by a parser that compiles its regular
    expressions when it is used: a third of a trivial task. One use here, and every fork finds them compiled."""
    parser = sys.modules.get("docstring_parser")
    with contextlib.suppress(Exception):
        parser.parse("Do it.\n\nArgs:\n    x (int): what.\n\nReturns:\n    int: it.\n")  # type: ignore[union-attr]
        parser.parse("")  # type: ignore[union-attr]
    with contextlib.suppress(Exception):
        sys.modules["flyte._environment"].is_snake_or_kebab_with_numbers("name")


def note_only_places() -> None:
    """Each app environment notes where in the code it was made. With that comes a search for the line of source, which
    touches every module there is, so that those that wait to be used first (pandas, pyarrow) are all loaded: 0.4 s for
    a line that nobody reads."""
    environments: Any = importlib.import_module("flyte.app._app_environment")

    class Inspect:
        def __getattr__(self, name: str) -> Any:
            return getattr(inspect, name)

        def getframeinfo(self, frame: Any, context: int = 0) -> Any:
            return inspect.getframeinfo(frame, context=0)

    environments.inspect = Inspect()


def warn_of_nothing_usual() -> None:
    """The SDK warns in each task's log that the task has started and that it has ended. The log says both already, and
    of a small task they would be most of it."""
    import logging

    usual = ("Flyte runtime started for action", "Flyte runtime completed for action")
    logging.getLogger("flyte").addFilter(lambda record: not str(record.msg).startswith(usual))


def unpack_here() -> None:
    """The SDK unpacks a task's code by `tar`, which starts `gzip`: two processes, where the code of most tasks is a
    few kilobytes. Small archives are unpacked in the task's process; what that will not do is left to `tar`."""
    bundle: Any = importlib.import_module("flyte._code_bundle.bundle")
    original = bundle._extract_tar

    async def extract(archive: Any, dest: Any) -> None:
        try:
            if os.stat(archive).st_size <= SMALL_ARCHIVE:
                with tarfile.open(archive) as opened:
                    opened.extractall(dest, filter="tar")
                return
        except Exception:
            pass
        await original(archive, dest)

    bundle._extract_tar = extract
