"""Rotation of `server.log`, which is the output of a detached server and of its child processes."""

from __future__ import annotations

import contextlib
import logging
import os
import shutil
import time
from pathlib import Path

MAX_BYTES = 10 << 20
CHECK_SECONDS = 10.0


def rotate(log: Path) -> None:
    """Keeps one previous file. It copies and truncates, because other processes hold the log open for appending."""
    with contextlib.suppress(OSError), contextlib.ExitStack() as locks:
        if log.stat().st_size > MAX_BYTES:
            for handler in logging.getLogger().handlers:
                handler.acquire()
                locks.callback(handler.release)
            previous = log.with_suffix(".log.1")
            previous.touch(0o600)
            shutil.copyfile(log, previous)
            os.truncate(log, 0)


def keep_rotating(log: Path) -> None:
    while True:
        time.sleep(CHECK_SECONDS)
        rotate(log)
