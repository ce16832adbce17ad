"""Pauses: holds on admission for a run, a queue or the whole server."""

from __future__ import annotations

import datetime as dt

import msgspec

from wingbeat.resources import RunId


class Pause(msgspec.Struct, frozen=True, kw_only=True):
    """Without a run or a queue, it covers the whole server."""

    run: RunId | None = None
    queue: str = ""
    since: dt.datetime
    by: str = ""
    reason: str = ""
