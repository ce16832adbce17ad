"""How long a draining replica of a sticky app stays reachable for the sessions that name it.

It stays while it has a stream: a WebSocket, server-sent events or any other long request. A page that holds one also
sends plain requests, such as uploads, which only that replica can answer. Short requests alone do not keep it.

Without a stream it serves no new page, but stays long enough for the last page that it served to open its own.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable

from wingbeat.apps.backend import AppId
from wingbeat.apps.local.dataplane import CONNECTION_REUSE_SECONDS, DataPlane, Endpoint, NodeAddress, SessionDataPlane
from wingbeat.apps.local.replica import Replica
from wingbeat.machine.system import host

STREAM_SECONDS = CONNECTION_REUSE_SECONDS + 2.0
"""A connection that stays open for this long carries a stream."""
QUIET_SECONDS = STREAM_SECONDS + 2.0
"""Sessions end after this long if the replica has had no stream."""
PAGE_SECONDS = 30.0
"""Otherwise they end this long after its last one."""
LAST_SECONDS = 2.0
"""They end this long before the drain does, so that their last requests can finish."""


class StreamWatch:
    """Tells streams from short requests by the age of a replica's connections."""

    def __init__(self, now: float) -> None:
        self._first_seen: dict[int, float] = {}
        self._begun = now
        self._streamed_at: float | None = None
        self.streaming = False

    def keeps_sessions(self, now: float, connections: Iterable[int]) -> bool:
        """Record the client ports of the open connections."""
        self._first_seen = {port: self._first_seen.get(port, now) for port in connections}
        self.streaming = any(now - seen >= STREAM_SECONDS for seen in self._first_seen.values())
        if self.streaming:
            self._streamed_at = now
        if self._streamed_at is None:
            return bool(self._first_seen) and now - self._begun < QUIET_SECONDS
        return now - self._streamed_at < PAGE_SECONDS


class DrainingSessions:
    """Tells the data plane which draining replicas of one app keep their sessions.

    `Replica.has_sessions` is true for as long as the data plane may route to it, and is never set a second time."""

    def __init__(self, app: AppId, data_plane: DataPlane) -> None:
        self._app = app
        self._data_plane = data_plane if isinstance(data_plane, SessionDataPlane) else None
        self._watches: dict[Replica, StreamWatch] = {}
        self._kept: list[Replica] = []
        self._without_streams: list[Endpoint] = []
        self._in_doubt = True
        """The data plane may differ from `_kept`: it was last told by an earlier server, or the last call failed."""

    async def update(self, draining: Iterable[Replica]) -> None:
        """Call it about once a second, and before one of `draining` is removed from its revision's endpoints."""
        if self._data_plane is None:
            return
        known, now = self._watches, time.monotonic()
        watches = {replica: known.get(replica) or StreamWatch(now) for replica in draining}
        kept = [
            replica
            for replica, watch in watches.items()
            if (replica in self._kept or replica not in known)
            and _may_keep_sessions(replica, now)
            and watch.keeps_sessions(now, await asyncio.to_thread(_client_ports, replica.endpoint))
        ]
        without_streams = [replica.endpoint for replica in kept if not watches[replica].streaming]
        if (kept, without_streams) != (self._kept, self._without_streams) or self._in_doubt:
            endpoints: dict[int, list[Endpoint]] = {}
            for replica in kept:
                # After a restart of the server, the wanted revision stands in for one that is no longer stored.
                endpoints.setdefault(replica.instance.revision, []).append(replica.endpoint)
            self._in_doubt = True
            await self._data_plane.set_draining(self._app, endpoints, without_streams)
            self._in_doubt = False
            for replica in (*self._kept, *kept):
                replica.has_sessions = replica in kept
        self._watches, self._kept, self._without_streams = watches, kept, without_streams


def _may_keep_sessions(replica: Replica, now: float) -> bool:
    """A cordoned replica keeps none, or one client could hold its GPU against every eviction."""
    usable = replica.instance.ready and not (replica.cordoned or replica.unreachable)
    return replica.revision.sticky and usable and now < replica.drain_deadline - LAST_SECONDS


def _client_ports(endpoint: Endpoint) -> list[int]:
    return host.client_ports_to_host(*endpoint) if isinstance(endpoint, NodeAddress) else host.client_ports_to(endpoint)
