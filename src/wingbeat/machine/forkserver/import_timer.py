"""Times the imports of a forked task, so that `wingbeat why` can name one that takes most of an attempt."""

from __future__ import annotations

import contextlib
import json
import os
import sys
import threading
import time
from typing import Any

from .libraries import is_sdk
from .loading import transparent
from .stamps import module_file, site_folders

NOTABLE_CPU_SECONDS = 0.2


class ImportTimer:
    def __init__(self, pipe: int) -> None:
        self._pipe, self._identity, self._pid = os.dup(pipe), os.fstat(pipe), os.getpid()
        self._started = time.monotonic()
        self._sites = tuple(site_folders())
        self._spans: dict[int, list[tuple[str, float, float]]] = {}
        """By thread: a package, and the elapsed and CPU seconds of its import with all dependencies."""
        machinery: Any = sys.modules["_frozen_importlib"]
        self._load, machinery._find_and_load = machinery._find_and_load, self._import

    @transparent
    def _import(self, name: str, *args: Any, **kwargs: Any) -> Any:
        spans = self._spans.setdefault(threading.get_ident(), [])
        nested, start, cpu, known = len(spans), time.monotonic(), time.thread_time(), name in sys.modules
        module = self._load(name, *args, **kwargs)
        if not known and module_file(module).startswith(self._sites) and not is_sdk(name):
            spans[nested:] = [(name.partition(".")[0], time.monotonic() - start, time.thread_time() - cpu)]
        return module

    def report(self) -> None:
        spans = [span for each in list(self._spans.values()) for span in each]
        total = time.monotonic() - self._started
        for package in {span[0] for span in spans}:
            seconds, cpu = map(sum, zip(*(span[1:] for span in spans if span[0] == package), strict=True))
            with contextlib.suppress(OSError):  # The task may have closed the descriptor, or reused it.
                ours = self._pid == os.getpid() and os.path.samestat(self._identity, os.fstat(self._pipe))
                if ours and cpu >= NOTABLE_CPU_SECONDS and seconds > total / 2:
                    os.write(self._pipe, json.dumps({"dominant": [package, seconds, total]}).encode() + b"\n")
