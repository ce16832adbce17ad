"""Puts a launch under observation. The zygote forks the observer beside it, so that it outlives the server."""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import platform
import socket
import sys
from typing import Any

from ..system import seccomp
from . import syscalls
from .tracer import Tracer
from .usage import Incomplete, Usage

_SET_PTRACER = 0x59616D61
_GO = b"!"


def is_supported() -> bool:
    return sys.platform == "linux" and platform.machine() in syscalls.MACHINES


class Observer:
    """For a request with `observe`, whose fields are those of `Observing` in protocol.py.

    Until the end of the launch, the action has no record, so that an earlier one cannot pass for complete."""

    def __init__(self, request: dict[str, Any]) -> None:
        self._request, self._path = request, request["observe"]["record"]
        self._earlier: dict[str, Any] = {}
        with contextlib.suppress(OSError, ValueError), open(self._path) as file:
            self._earlier = json.load(file)
        with contextlib.suppress(OSError):
            os.unlink(self._path)

    def run(self, pid: int, child: socket.socket) -> int:
        """In the observer's process. `child` leads to `enter`."""
        request, wanted = self._request, self._request["observe"]
        own = [request["folder"], *wanted["own"], *(target for _, target in request["view"] if target)]
        own += [request["env"]["TMPDIR"]] if "TMPDIR" in request["env"] else []
        usage = Usage(os.path.join(request["folder"], "work"), own, wanted["ports"])
        if self._earlier.get("launches", 0) != wanted["earlier_launches"]:
            return self._store({"problem": "an earlier launch has no record"})
        try:
            with child:
                child.recv(1)
                tracer = Tracer(pid, usage)
                child.send(_GO)
        except OSError as error:
            return self._store({"problem": f"this machine does not allow ptrace ({error.strerror})"})
        tracer.run()
        try:
            return self._store({"problem": tracer.problem} if tracer.problem else usage.record(self._earlier))
        except Incomplete as error:
            return self._store({"problem": str(error)})

    def _store(self, record: dict[str, Any]) -> int:
        os.makedirs(os.path.dirname(self._path), exist_ok=True)
        with open(self._path, "w") as file:  # An interrupted write leaves no valid record, which is safe.
            json.dump(record, file, separators=(",", ":"))
        return 0


def enter(observer: socket.socket) -> bool:
    """In the launch's first process. False if it goes on unobserved. Raises OSError."""
    with observer:
        ctypes.CDLL(None).prctl(_SET_PTRACER, os.getppid(), 0, 0, 0)
        try:
            observer.send(_GO)
            if observer.recv(1) != _GO:
                return False
        except OSError:
            return False
    seccomp.install_filter(syscalls.filter_code(platform.machine()))
    return True
