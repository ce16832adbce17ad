"""The labels that ask for a recovery, and what the server reports about reused results."""

from __future__ import annotations

import msgspec

LABEL_RECOVER_FROM = "wingbeat.dev/recover-from"
LABEL_REUSE = "wingbeat.dev/reuse"
"""Tasks and traces, separated by commas, whose results are reused although their code has changed."""
LABEL_RERUN = "wingbeat.dev/rerun"
"""Tasks and traces that run again although it has not."""


class Calls(msgspec.Struct, frozen=True):
    """`count` actions of one task, trace or condition."""

    name: str
    count: int
    reason: str = ""


class RecoveryReport(msgspec.Struct, frozen=True):
    """What a run has reused so far, and why its other actions ran. `source` is empty if it is no recovery."""

    source: str = ""
    reused: tuple[Calls, ...] = ()
    ran: tuple[Calls, ...] = ()
    warnings: tuple[str, ...] = ()


class StaleHits(msgspec.Struct, frozen=True):
    """Cache hits whose outputs were computed by other code. `advice` says how to replace them."""

    hits: tuple[Calls, ...] = ()
    advice: str = ""
