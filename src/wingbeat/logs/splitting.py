"""Splits the log of a shared pod into the logs of its launches, reading each line once."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Callable
from typing import NamedTuple

from wingbeat.logs.archive import format_line, parse_line
from wingbeat.logs.base import FindMasks
from wingbeat.logs.saving import SavedLog
from wingbeat.logs.shared import MARK, SharedLines, own_lines

_OPEN = re.compile(rf"{MARK}open (\d+) \d+ ([^/]+)/([^/]+)/(\d{{1,9}})$")


class Opened(NamedTuple):
    run: str
    action: str
    attempt: int
    at: dt.datetime


class _Launch(NamedTuple):
    own: SharedLines
    masks: FindMasks
    log: SavedLog


class Splitter:
    """`open_log` makes the log of a launch, and `masks` finds the secrets of a run."""

    def __init__(self, open_log: Callable[[Opened], SavedLog], masks: Callable[[str], FindMasks]) -> None:
        self._open_log, self._masks = open_log, masks
        self._running: list[_Launch] = []
        self._ended: list[SavedLog] = []

    @property
    def running(self) -> list[SavedLog]:
        return [launch.log for launch in self._running]

    @property
    def ended(self) -> list[SavedLog]:
        """Those that still wait to be stored."""
        self._ended = [log for log in self._ended if not log.closed]
        return self._ended

    async def add(self, data: bytes) -> None:
        """Takes the line whole or not at all. Raises LogUnavailable."""
        line, launches = parse_line(data), list(self._running)
        if found := _OPEN.search(line.text):
            opened = Opened(found[2], found[3], int(found[4]), line.timestamp)
            launches.append(_Launch(SharedLines(int(found[1])), self._masks(opened.run), self._open_log(opened)))
        for launch in launches:
            launch.own.masks = await launch.masks()
        for launch in launches:
            for each in own_lines(launch.own, line):
                launch.log.add(format_line(each))
        self._running = [launch for launch in launches if not launch.own.over]
        self._ended += [launch.log for launch in launches if launch.own.over]
