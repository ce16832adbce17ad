"""Patches that shorten the start of a forked task. Each is skipped on an SDK that it does not fit."""

from __future__ import annotations

import contextlib
import contextvars
import functools
import importlib
import inspect
import os
import sys
import tarfile
from collections.abc import Callable
from typing import Any

from . import internals, lazy_clients

SMALL_ARCHIVE = 1024 * 1024


def install() -> set[str]:
    """Apply those that fit, and return their names in the table of internals."""
    compile_expressions()
    warn_of_nothing_usual()
    patches: dict[str, Callable[[], object]] = {
        "plain HTTP without TLS set-up": skip_unused_tls,
        "service clients on first use": lazy_clients.defer_service_clients,
        "controller thread on first use": lazy_clients.defer_controller,
        "configuration without git": skip_git,
        "unpacking without tar": unpack_here,
    }
    if "flyte.app._app_environment" in sys.modules:  # Only zygotes of apps import it.
        patches["app definition without source lookup"] = note_only_places
    fitting = {feature for feature in patches if not internals.problem(feature)}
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
