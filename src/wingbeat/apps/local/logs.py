"""The logs of an app: one for each replica, kept after its end, the oldest removed."""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from functools import partial
from pathlib import Path

from wingbeat.apps.backend import ReplicaLogLine
from wingbeat.logs import Log, LogLine
from wingbeat.logs.files import BLOCK, remove_log, tail_log
from wingbeat.logs.folder import FileLog
from wingbeat.logs.replicas import follow_all

KEPT = 20
"""Logs of replicas that have ended, for each app."""
POLL_SECONDS = 0.25
"""Between two polls for new replicas."""


def log_of(folder: Path, replica: str) -> Path:
    return folder / f"{replica}.log"


def replicas(folder: Path) -> list[str]:
    """The replicas that there are logs of, the first that began at the front."""
    found = []
    for path in folder.glob("*.log"):
        try:
            with open(path, "rb") as file:
                found.append((file.read(16), path.name.removesuffix(".log")))  # a log begins with the time
        except OSError:
            continue
    return [name for _, name in sorted(found)]


def last_lines(folder: Path, names: list[str], count: int) -> list[ReplicaLogLine]:
    """The last `count` of each, by time."""
    logs = [[ReplicaLogLine.of(name, line) for line in _tail(log_of(folder, name), count)] for name in names]
    return list(heapq.merge(*logs, key=lambda line: line.at))


def _tail(log: Path, count: int) -> list[LogLine]:
    """Reads more of the log until it has `count` lines, or all."""
    lines: list[LogLine] = []
    size = BLOCK
    while len(lines) < count:
        lines, before = tail_log(log, count, most_bytes=size), lines
        if len(lines) == len(before):
            break
        size *= 4
    return lines


def prune(folder: Path, living: set[str]) -> None:
    """Remove the logs of all but the last replicas that have ended."""
    for name in [name for name in replicas(folder) if name not in living][:-KEPT]:
        remove_log(log_of(folder, name))


async def follow(
    folder: Path, *, replica: str, tail: int, ended: Callable[[str], Awaitable[object]]
) -> AsyncGenerator[ReplicaLogLine, None]:
    """The last lines of each replica, by time, then new ones as they come, also of new replicas; of one replica until
    its end. `ended(name)` returns when a replica is no more."""

    async def current() -> dict[str, Log]:
        names = [replica] if replica else await asyncio.to_thread(replicas, folder)
        return {name: FileLog(log_of(folder, name), partial(ended, name)) for name in names}

    async with aclosing(follow_all(current, None if replica else partial(asyncio.sleep, POLL_SECONDS), tail)) as lines:
        async for each in lines:
            yield ReplicaLogLine.of(*each)
