"""A task's log as the terminal shows it: whole lines of plain text, without the SDK's reports of a failure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from ...text.terminal_text import as_displayed, safe

MAX_LINE = 16_000
MAX_MESSAGE_LINES = 500_000
_STARTED = re.compile(r"attempt \d+ started, (pid|in the reused process) \d+")
_SDK_RECORD = re.compile(r"(?:\[[\w.-]+\]\[[\w.-]+\] )?\[flyte\] [A-Z]+ (.*)")
_ROUTINE = ("Flyte runtime started for action", "Flyte runtime completed for action")
"""The SDK logs these as warnings in each job and pod."""
_EXCEPTION = "Task failed with error: "
_DUMP = re.compile(
    r"Action \S+ failed with error \(msg\): |Server reported failure |Task \S+ failed with error: Error\("
)
_DUMP_FIELD = re.compile(r"(?:message|kind|worker|recoverability|error_uri|timestamp|code)\b|  \w+: \d+$|\}$")
_DUMP_END = re.compile(r"\]?$|, recoverable=")
_TRACEBACK = re.compile(r"Traceback \(most recent call last\):|  \+ Exception Group Traceback")
_CHAINED = re.compile(r"$|The above exception was the direct cause|During handling of the above exception")


class LogReader:
    """Takes each piece of one attempt's log once, in order.

    The SDK logs a failure in up to 50 lines, and again in each parent. The view has the error and the ending has the
    traceback, so those lines are dropped. Lines that the task prints between them are kept."""

    def __init__(self) -> None:
        self.position = 0
        self.unfinished = ""
        self._at = 0
        self._within = ""
        self._message: set[int] = set()
        """The hashes of the lines of the exception's message."""
        self._shows_rest: bool | None = None
        """Within a line that has been cut: the decision about its first part."""

    def read(self, pieces: Iterable[tuple[int, str, bool, bool]]) -> Iterator[tuple[int, str, bool]]:
        """The time and text of each line to show, and whether it is the server's own."""
        for at, piece, system, complete in pieces:
            self._at = max(self._at, at)
            if system:
                yield from self.flush()
                if not _STARTED.fullmatch(piece):
                    yield self._at, safe(piece), True
                continue
            text = self.unfinished + piece
            if complete or len(text := text[max(text.rstrip("\r").rfind("\r"), 0) :]) > MAX_LINE:
                self.unfinished = ""
                is_shown = self._is_shown(text) if self._shows_rest is None else self._shows_rest
                self._shows_rest = None if complete else is_shown
                if is_shown:
                    yield self._at, safe(as_displayed(text)), False
            else:
                self.unfinished = text

    def flush(self) -> Iterator[tuple[int, str, bool]]:
        """For the end of the log."""
        text, self.unfinished = self.unfinished, ""
        is_dropped, self._shows_rest = self._shows_rest is False, None
        if text and not is_dropped:
            yield self._at, safe(as_displayed(text)), False

    def _is_shown(self, line: str) -> bool:
        # The error of a killed child quotes the end of its log, which has records of the SDK too.
        is_quoted = self._within == "message" or (self._within == "after" and hash(line) in self._message)
        if not is_quoted and (record := _SDK_RECORD.match(line)):
            self._within = "message" if record[1].startswith(_EXCEPTION) else "dump" if _DUMP.match(record[1]) else ""
            self._message = set()
            return not self._within and not record[1].startswith(_ROUTINE)
        if self._within == "dump":
            field = _DUMP_FIELD.match(line)
            self._within = "dump" if field else ""
            return not field and not _DUMP_END.match(line)
        return not self._within or self._is_beside_exception(line)

    def _is_beside_exception(self, line: str) -> bool:
        if _TRACEBACK.match(line):
            self._within = "frames"
        elif self._within == "message":
            self._message.add(hash(line))
            self._within = "message" if len(self._message) < MAX_MESSAGE_LINES else ""
        elif self._within == "frames":
            self._within = "frames" if line.startswith(" ") else "after"
        else:
            return hash(line) not in self._message and not _CHAINED.match(line)
        return False
