"""Decodes what earlier releases stored as messages alone. The wording here is theirs, and never changes."""

from __future__ import annotations

import re

from wingbeat.resources.event_data import CacheHit, EventData, Retry, SystemFailure, Usage


def decode_message(message: str) -> EventData | None:
    if m := re.fullmatch(r"attempt (\d+) of (\d+) queued(?:, starting in (\d+(?:\.\d+)?) s)?", message):
        return Retry(int(m[1]), int(m[2]), float(m[3] or 0))
    if m := re.match(r"(?:system failure \d+|interrupted): \[(.*?)\] (.*)", message):
        return SystemFailure(m[1], m[2])
    if m := re.fullmatch(r"cache hit: reusing the outputs of (.*)", message):
        return CacheHit(m[1])
    if m := re.fullmatch(r"peak memory (\d+) MiB, CPU time (\d+\.\d+) s", message):
        return Usage(int(m[1]) * 2**20, float(m[2]))
    return None


def decode_app_status(message: str) -> tuple[str, str]:
    """The message without the warning about `requires_auth`, and what it says beyond the status."""
    message = message.partition("; requires_auth is not enforced on this server:")[0]
    status = (
        "running(; more replicas are starting|; replicas are let go)?|waking up|starting|waiting to be started"
        "|idle: the next request starts it|stopped; start it with: .*"
    )
    return message, re.sub(rf"\A({status})(; |\Z)", "", message)
