"""Snapshots of the process state that imports can read or change."""

from __future__ import annotations

import contextlib
import gc
import locale
import logging
import os
import random
import resource
import signal
import socket
import sys
from collections.abc import Iterable, Iterator
from types import FunctionType, ModuleType
from typing import Any

from ..system import host
from .options import library_options

_DEPTH = 3
"""Reaches, for example, a dictionary in a settings object in a module."""
_LARGEST = 2000
"""Containers with more items are tables, not settings."""
RANDOM = ("the state of random", "the state of numpy.random")
_GONE = object()


def attributes(thing: object) -> Any:
    """Its `__dict__`, or None. Triggers no lazy module or proxy."""
    try:
        return vars(thing) if issubclass(type(thing), type) else object.__getattribute__(thing, "__dict__")
    except Exception:
        return None


def logger_settings(logger: logging.Logger) -> tuple[object, ...]:
    return logger.level, logger.disabled, logger.propagate, list(logger.handlers), list(logger.filters)


def loggers() -> dict[str, tuple[object, ...]]:
    known = logging.root.manager.loggerDict.copy()
    return {name: logger_settings(each) for name, each in known.items() if isinstance(each, logging.Logger)}


def settings() -> dict[str, object]:
    """Process-wide settings, by the words for them in a message."""
    with open("/proc/self/status") as status:
        kernel = [line for line in status if line.startswith(("Umask", "SigBlk", "Cpus_allowed:"))]
    generators: dict[str, object] = {RANDOM[0]: random.getstate()}
    with contextlib.suppress(Exception):  # not imported, or another algorithm
        _, key, *position = attributes(sys.modules["numpy.random"])["get_state"]()
        generators[RANDOM[1]] = (bytes(key), position)
    return {
        "the root logger": (logger_settings(logging.root), logging.root.manager.disable),
        "a signal handler": [signal.getsignal(number) for number in signal.Signals],
        "a timer": signal.getitimer(signal.ITIMER_REAL)[0] > 0,
        "the working directory": os.readlink("/proc/self/cwd"),
        "the command line": list(sys.argv),
        "the locale": locale.setlocale(locale.LC_ALL),
        "a resource limit": [resource.getrlimit(value) for name, value in vars(resource).items() if "RLIMIT_" in name],
        "a setting of the process": kernel,
        "a setting of the interpreter": (sys.getrecursionlimit(), gc.isenabled(), socket.getdefaulttimeout()),
        **generators,
        **library_options(),
    }


def descriptors() -> tuple[set[int], set[int]]:
    """The open descriptors that forks cannot share, and those that they can: handles of namespaces have no state."""
    devices = {}
    for descriptor in host.open_descriptors():
        with contextlib.suppress(OSError):
            devices[descriptor] = os.fstat(descriptor).st_dev
    namespaces = os.stat("/proc/self/ns/mnt").st_dev
    shareable = {descriptor for descriptor, device in devices.items() if device == namespaces}
    return devices.keys() - shareable, shareable


class Snapshot:
    """Shallow copies of the globals of modules, and optionally of the containers, objects and classes in them."""

    def __init__(self) -> None:
        self._globals: dict[str, tuple[Any, Any]] = {}
        self._contents: dict[int, tuple[str, Any, Any]] = {}

    def add(self, modules: Iterable[str], *, deep: bool = False) -> None:
        for name in modules:
            if type(live := attributes(sys.modules.get(name))) is dict:
                self._globals[name] = (live, copy := live.copy())
                for key, value in copy.items() if deep else ():
                    if not str(key).startswith("__"):
                        self._add(f"{name}.{key}", value, _DEPTH)

    def _add(self, where: str, value: Any, depth: int) -> None:
        kind = type(value)
        if not depth or id(value) in self._contents or issubclass(kind, (str, int, FunctionType, ModuleType)):
            return
        if kind in (dict, list, set) or issubclass(kind, dict):
            live = value
        else:  # Only the package's own classes and their instances: others lead to the state of the whole process.
            owner = (attributes(value if issubclass(kind, type) else kind) or {}).get("__module__", "types")
            live = attributes(value) if str(owner).partition(".")[0] in (where.partition(".")[0], "types") else None
        with contextlib.suppress(Exception):
            if live is not None and live is not sys.modules and len(live) <= _LARGEST:
                copy = _copy(live)
                self._contents[id(value)] = (where, live, copy)
                for inner in copy.values() if type(copy) is dict else ():
                    self._add(where, inner, depth - 1)

    def changes(self) -> Iterator[tuple[str, bool]]:
        """What has changed since the last call, and whether that replaced code, such as a function or a stream."""
        for name, (live, copy) in self._globals.items():
            if _differs(live, copy):
                self._globals[name] = (live, live.copy())
                for key, old in copy.items():
                    if (new := live.get(key, _GONE)) is not old and new is not _GONE:
                        yield f"{name}.{key}", callable(old) or (name == "sys" and hasattr(old, "fileno"))
        for key, (where, live, copy) in self._contents.items():
            if _differs(live, copy):
                self._contents[key] = (where, live, _copy(live))
                yield where, False


def _copy(live: Any) -> Any:
    return dict(dict.items(live)) if isinstance(live, dict) else live.copy()


def _differs(live: Any, copy: Any) -> bool:
    try:
        return bool(dict.__ne__(copy, live) if isinstance(live, dict) else live != copy)
    except Exception:  # Only values that are not identical are compared, such as two arrays.
        return True
