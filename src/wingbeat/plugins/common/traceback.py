"""The user's own traceback, found in what the process wrote: the SDK's error file holds only the exception's text."""

from __future__ import annotations

import re
from collections.abc import Sequence

HEADER = "Traceback (most recent call last):"
SEARCHED_LINES = 400
MAX_LINES = 80
_SDK_FRAME = re.compile(
    r'\s+File "[^"]*(?:/site-packages/flyte/|wingbeat[/.]sdk[/.]|/python3\.\d+/(?:[bp]db|cmd)\.py)[^"]*", line '
)
_FRAME = re.compile(r'\s+File "')
_WORK = re.compile(r'(\s+File ")(?:[^"]*/work|/home/flyte(?=/\./))/(?:\./)*')
_GROUP_HEADER = f"  + Exception Group {HEADER}"
_GROUP_MARGIN = re.compile(r" +[|+]")
_CHAINS = ("The above exception was the direct cause of", "During handling of the above exception")


def last_traceback(lines: Sequence[str], message: str = "") -> str:
    """The last traceback in `lines`, after its causes in the user's code, without the frames of the SDK and with paths
    relative to the task's folder; empty where there is none. Bounded by MAX_LINES (the innermost frames are kept).

    `message` is that of its exception. Tracebacks that it quotes, such as a subprocess's, are passed over."""
    headers = [i for i, line in enumerate(lines) if _is_header(line)]
    quoted = sum(map(_is_header, message.splitlines()[1:]))
    headers = headers[: max(len(headers) - quoted, 0)]
    starts = [i for i in headers if lines[i].rstrip() == HEADER]
    groups = [i for i in headers if lines[i].rstrip() == _GROUP_HEADER]
    if groups and groups[-1] > max(starts, default=-1):
        return "\n".join(_group(lines[groups[-1] :]))
    found = _one(lines, start := starts.pop()) if starts else []
    while found and starts and start >= 2 and lines[start - 2].startswith(_CHAINS):
        link, cause = lines[start - 2].rstrip(), _one(lines, start := starts.pop())
        if len(cause) <= 2 or len(cause) + len(found) > MAX_LINES:
            break
        found = [*cause, "", link, "", *found]
    return "\n".join(found)


def _is_header(line: str) -> bool:
    return line.rstrip() in (HEADER, _GROUP_HEADER)


def _one(lines: Sequence[str], start: int) -> list[str]:
    frames: list[str] = []
    skipping = False
    for line in lines[start + 1 :]:
        if line.strip() and not line.startswith((" ", "\t")):
            return [HEADER, *frames[-MAX_LINES:], line.rstrip()]
        if _FRAME.match(line):
            skipping = bool(_SDK_FRAME.match(line))
        if not skipping:
            frames.append(_WORK.sub(r"\1", line.rstrip()))
    return []


def _group(lines: Sequence[str]) -> list[str]:
    """An ExceptionGroup has a margin, in which the tracebacks of its members follow its own."""
    kept, skipping = [], False
    for line in lines:
        if not (margin := _GROUP_MARGIN.match(line)):
            break
        text = line[margin.end() :]
        if _FRAME.match(text) or not text.startswith("  "):
            skipping = bool(_SDK_FRAME.match(text))
        if not skipping:
            kept.append(margin[0] + _WORK.sub(r"\1", text.rstrip()))
    return kept[:MAX_LINES]
