"""Pauses as `why`, `status`, `pause` and `resume` describe them."""

from __future__ import annotations

import datetime as dt
import shlex

from wingbeat.scheduling.pauses import Pause


def pause_target(pause: Pause) -> str:
    return f"run {pause.run}" if pause.run else f"queue {pause.queue}" if pause.queue else "the server"


def pause_words(pause: Pause) -> str:
    """Such as `queue gpu, since 2026-05-04 10:00:00Z by ada (driver update)`."""
    by, reason = pause.by and f" by {pause.by}", pause.reason and f" ({pause.reason})"
    return f"{pause_target(pause)}, since {pause.since.astimezone(dt.UTC):%Y-%m-%d %H:%M:%S}Z{by}{reason}"


def resume_command(pause: Pause) -> str:
    target = [str(pause.run)] if pause.run else ["--queue", pause.queue] if pause.queue else ["--server"]
    return shlex.join(["wingbeat", "resume", *target])
