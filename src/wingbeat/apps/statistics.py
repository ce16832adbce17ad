"""What each revision of an app has done lately: responses, latency, cold starts, memory and restarts."""

from __future__ import annotations

import datetime as dt

import msgspec


class Latency(msgspec.Struct, frozen=True):
    """Milliseconds until the response headers, each rounded up to the bound of its histogram bucket."""

    p50: int
    p95: int
    p99: int


class Restart(msgspec.Struct, frozen=True, kw_only=True):
    """A replica that ended without being asked to."""

    at: dt.datetime
    replica: str
    cause: str
    """One word from a small set, such as `Crashed` or `OutOfMemory`."""
    message: str


class RevisionStatistics(msgspec.Struct, frozen=True, kw_only=True):
    """None means that there is no measurement, and is never shown as zero."""

    revision: int
    """0 has the requests whose revision is unknown."""
    responses: dict[str, int] | None
    """By HTTP status."""
    latency_ms: Latency | None
    cold_starts: int
    """Replicas that became ready while the revision had no other."""
    cold_start_seconds: float | None
    """Their mean duration."""
    memory_bytes: int | None
    """Of its largest replica, now."""
    restarts: dict[str, int]
    """By cause."""
    last_restart: Restart | None


class AppStatistics(msgspec.Struct, frozen=True, kw_only=True):
    since: dt.datetime
    """The start of the period, which ends now."""
    coverage: str
    """Which requests are missing, if any are."""
    revisions: tuple[RevisionStatistics, ...]
    """The newest first."""

    def warning(self, current: set[int]) -> str:
        """What is wrong with the `current` revisions, in a few words. A single error in much traffic is nothing."""
        restarts = errors = 0
        for each in self.revisions:
            if each.revision == 0 or each.revision in current:
                responses = each.responses or {}
                failed = sum(count for status, count in responses.items() if int(status) >= 500)
                errors += failed if failed * 100 >= sum(responses.values()) else 0
                restarts += sum(each.restarts.values())
        counts = ((restarts, "restart"), (errors, "server error"))
        return ", ".join(f"{count:,} {noun}{'s' * (count > 1)}" for count, noun in counts if count)
