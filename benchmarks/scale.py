"""Watching a run with many actions."""

from __future__ import annotations

import time

from flyteidl2.workflow.run_service_pb2 import WatchActionsRequest, WatchActionsResponse

from benchmarks.serving import Server, run_identifier

WATCH = "flyteidl2.workflow.RunService/WatchActions"


def look(server: Server, run: str, count: int) -> tuple[float, float]:
    """Seconds until a new watch has told of the first actions, and of all `count`."""
    request = WatchActionsRequest(run_id=run_identifier(run)).SerializeToString()
    seen: set[str] = set()
    first = 0.0
    begin = time.monotonic()
    for message in server.stream(WATCH, request):
        seen.update(each.action.id.name for each in WatchActionsResponse.FromString(message).enriched_actions)
        first = first or time.monotonic() - begin
        if len(seen) >= count:
            return first, time.monotonic() - begin
    raise RuntimeError(f"the watch ended after {len(seen)} of {count} actions")
