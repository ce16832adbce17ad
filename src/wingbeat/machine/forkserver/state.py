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
from types import FunctionType, MappingProxyType, ModuleType
from typing import Any

from ..system import host
from .options import is_read_as_options, library_options

_DEPTH = 3
"""Reaches, for example, a dictionary in a settings object in a module."""
_LARGEST = 2000
"""Containers with more items are tables, not settings."""
RANDOM = ("the state of random", "the state of numpy.random")
_GONE = object()
_OPAQUE = (str, int, float, type(None), FunctionType, ModuleType)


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
    """Shallow copies of the globals and classes of modules, and optionally of the containers and objects in them."""

    def __init__(self) -> None:
        self._globals: dict[str, tuple[Any, Any]] = {}
        self._contents: dict[int, tuple[str, Any, Any]] = {}

    def __contains__(self, module: str) -> bool:
        return module in self._globals

    def add(self, modules: Iterable[str], *, deep: bool = False) -> None:
        found: list[tuple[str, Any]] = []
        for name in modules:
            if type(live := attributes(sys.modules.get(name))) is dict:
                self._globals[name] = (live, copy := live.copy())
                for key, value in copy.items():
                    if (deep or issubclass(type(value), type)) and self._is_new(value) and str(key)[:2] != "__":
                        found.append((f"{name}.{key}", value))
        # Level by level, so that a value is entered as deeply as its shortest path allows.
        for below in reversed(range(_DEPTH if deep else 1)):
            copies = [(where, self._add(where, value)) for where, value in found if id(value) not in self._contents]
            inner = ((where, copy.values()) for where, copy in copies if below and type(copy) is dict)
            found = [(where, value) for where, values in inner for value in values if self._is_new(value)]

    def _is_new(self, value: Any) -> bool:
        return not issubclass(type(value), _OPAQUE) and id(value) not in self._contents

    def _add(self, where: str, value: Any) -> Any:
        """Returns its copy, if it is watched from now on."""
        kind = type(value)
        if id(value) in self._contents or is_read_as_options(kind):
            return None
        if kind in (dict, list, set) or issubclass(kind, dict):
            live = value
        else:  # Only the package's own classes and their instances: others lead to the state of the whole process.
            owner = (attributes(value if issubclass(kind, type) else kind) or {}).get("__module__", "types")
            live = attributes(value) if str(owner).partition(".")[0] in (where.partition(".")[0], "types") else None
        with contextlib.suppress(Exception):
            if live is not None and live is not sys.modules and len(live) <= _LARGEST:
                self._contents[id(value)] = (where, live, copy := _copy(live))
                return copy
        return None

    def changes(self) -> Iterator[tuple[str, bool]]:
        """What has changed since the last call, and whether that replaced code, such as a function or a stream."""
        for name, (live, copy) in self._globals.items():
            if _differs(live, copy):
                self._globals[name] = (live, now := live.copy())
                # A lazy module keeps what it was asked for.
                lazy = "__getattr__" in now or type(sys.modules.get(name)) is not ModuleType
                for key, old, new in _changed_attributes(copy, now):
                    if not (lazy and old is _GONE):
                        is_code = callable(old) or (name == "sys" and hasattr(old, "fileno"))
                        yield f"{name}.{key}", is_code and new is not _GONE
        for key, (where, live, copy) in self._contents.items():
            if _differs(live, copy):
                self._contents[key] = (where, live, now := _copy(live))
                if type(live) is MappingProxyType:  # of a class
                    for attribute, old, _ in _changed_attributes(copy, now):
                        yield f"{where}.{attribute}", callable(old) or hasattr(type(old), "__get__")
                else:
                    yield where, False


def _changed_attributes(before: dict[Any, Any], now: dict[Any, Any]) -> Iterator[tuple[Any, Any, Any]]:
    """With their old and new values. Not what Python adds by itself: submodules, and data such as `__slotnames__`."""
    for key in {**before, **now}:
        old, new = before.get(key, _GONE), now.get(key, _GONE)
        automatic = issubclass(type(new), ModuleType) or (str(key).startswith("__") and not callable(new))
        if new is not old and not (old is _GONE and automatic):
            yield key, old, new


def _copy(live: Any) -> Any:
    return dict(dict.items(live)) if isinstance(live, dict) else live.copy()


def _differs(live: Any, copy: Any) -> bool:
    try:
        return bool(dict.__ne__(copy, live) if isinstance(live, dict) else live != copy)
    except Exception:  # Only values that are not identical are compared, such as two arrays.
        return True
