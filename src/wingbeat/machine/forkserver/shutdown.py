"""Ending a forked task as a normal interpreter would.

Full finalization frees every object, which copies every page shared with the zygote and costs several times as much
as a small task. So it runs only when the task left something that depends on it.
"""

from __future__ import annotations

import atexit
import contextlib
import ctypes
import fcntl
import gc
import io
import os
import stat
import sys
import threading
from collections.abc import Collection
from itertools import takewhile
from typing import Any

from ..system import host
from .stamps import module_file

_RELEASE_ONLY = frozenset(
    ("asyncio", "_asyncio", "socket", "ssl", "subprocess", "multiprocessing", "uvloop", "builtins")
)
"""Their finalizers only warn, or release what the kernel releases anyway."""


def _need_finalization(packages: Collection[str]) -> bool:
    files = (module_file(each) for name, each in sys.modules.items() if name.partition(".")[0] in packages)
    return any(file.endswith(".so") for file in files) or any(
        str(kind.__module__).partition(".")[0] in packages and hasattr(kind, "__del__")
        for kind in set(map(type, gc.get_objects()))
    )


def _is_writing() -> bool:
    """Whether a file is open for writing. Preloaded native code, such as DuckDB, may complete it when finalized."""
    for descriptor in host.open_descriptors():
        with contextlib.suppress(OSError):
            if stat.S_ISREG(os.fstat(descriptor).st_mode) and fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE:
                return True
    return False


class Shutdown:
    """Created in the zygote, once everything is preloaded."""

    def __init__(self, untested: Collection[str] = ()) -> None:
        """The preloaded packages in `untested` are finalized as if the task had imported them."""
        self._always = bool(untested) and _need_finalization(untested)
        self._last_module = next(reversed(sys.modules))
        self._packages = {*sys.modules, *sys.stdlib_module_names}
        self._libraries = {name for path in host.mapped_files() for name in (path, os.path.basename(path))}
        self._flush_c_streams = ctypes.CDLL(None).fflush

    def run(self, code: int) -> None:
        """Either exits, or returns with nothing left to do but `os._exit`."""
        steps: list[Any] = [getattr(threading, "_shutdown", None), getattr(atexit, "_run_exitfuncs", None)]
        for step in filter(None, steps):
            with contextlib.suppress(BaseException):
                step()
        is_unfinished = True
        with contextlib.suppress(Exception):  # a daemon thread changed what was being inspected
            is_unfinished = self._objects_need_finalization() or self._always or _is_writing()
            if not (is_unfinished or self._loaded_native_code()):
                self._flush_c_streams(None)
                return
        if is_unfinished:  # Exit handlers run without this, and collecting the zygote's objects is most of the cost.
            gc.unfreeze()
        # Not SystemExit: unwinding would close the zygote's sockets, whose descriptors the task has reused.
        ctypes.pythonapi.Py_Exit(code)

    def _objects_need_finalization(self) -> bool:
        objects = gc.get_objects()  # only the task's: the zygote's are frozen
        kinds = {
            kind
            for kind in set(map(type, objects))
            if issubclass(kind, ctypes.CDLL)
            or (hasattr(kind, "__del__") and str(kind.__module__).partition(".")[0] not in _RELEASE_ONLY)
        }
        kinds -= {io.BytesIO, io.StringIO}
        return bool(kinds) and any([self._unfinished(each) for each in objects if type(each) in kinds])  # noqa: C419

    def _unfinished(self, thing: Any) -> bool:
        """Also flushes a file, since finalization may close its layers in the wrong order."""
        if isinstance(thing, ctypes.CDLL):
            name = vars(thing).get("_name")
            return bool(name) and name not in self._libraries
        if isinstance(thing, io.IOBase):
            with contextlib.suppress(Exception):
                if thing.closed or not thing.writable():
                    return False
                thing.flush()
        return True

    def _loaded_native_code(self) -> bool:
        """An extension module may have registered C-level exit handlers, as HDF5 and Fortran do to flush files."""
        # From the end, so as not to touch, and thereby copy, the pages of the zygote's modules.
        new = list(takewhile(self._last_module.__ne__, reversed(sys.modules)))
        foreign = (name for name in new if name.partition(".")[0] not in self._packages)
        return any(module_file(sys.modules.get(name)).endswith(".so") for name in foreign)
