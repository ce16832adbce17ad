"""How long a replica may take to start, and what it shows meanwhile."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Sequence

from wingbeat.apps.backend import Revision
from wingbeat.apps.options import MODEL_START_SECONDS
from wingbeat.logs import LogLine

PROGRESS_SECONDS = 5
"""Between two updates of a starting replica's status, each of which is stored."""
MAX_WORKER_DEATHS, SCANNED_LINES = 6, 1000
_WORKER_DEATHS = (re.compile(r"Child process \[\d+\] died"), re.compile(r"^Process SpawnProcess-\d+:$"))
"""What uvicorn logs for each, and what Python prints at any log level."""


def workers_keep_dying(output: Sequence[LogLine]) -> bool:
    """Uvicorn restarts workers that cannot load the app for ever, and their output would extend the start timeout."""
    return any(sum(bool(death.search(line.text)) for line in output) >= MAX_WORKER_DEATHS for death in _WORKER_DEATHS)


def start_timeout(revision: Revision, default: float, started_at: dt.datetime, output: LogLine | None) -> float:
    """Seconds from `started_at`. `output` is the last line of a replica that does not listen yet."""
    if revision.start_timeout or revision.gpus:
        return revision.start_timeout or MODEL_START_SECONDS
    active = (output.timestamp - started_at).total_seconds() if output else 0.0
    return max(default, min(default + int(active), MODEL_START_SECONDS))


def progress(age: float, problem: str, output: LogLine | None) -> str:
    if age < PROGRESS_SECONDS:
        return problem if age > 1 else ""
    last = f"; last output: {output.text.strip().splitlines()[-1][:200]}" if output else ""
    return f"starting for {age // PROGRESS_SECONDS * PROGRESS_SECONDS:.0f} s: {problem}{last}"
