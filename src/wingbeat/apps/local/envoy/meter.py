"""How much passes through each cluster, from Envoy's own counters."""

from __future__ import annotations

import asyncio
import contextlib
import time

from wingbeat.apps.local.dataplane import Load
from wingbeat.apps.local.envoy.admin import Admin, AdminError

BUSY_SECONDS = 0.25
IDLE_SECONDS = 1.0
"""Between two polls, with and without requests in flight."""
WATCH_SECONDS = 5.0
"""For which a cluster is polled after its load was last asked for."""
MAX_NAMED = 100
"""With more clusters to poll, a pattern of their names costs more than it saves."""


class Flow:
    """Of one cluster, since it was first seen; survives a new Envoy, whose counters begin at 0."""

    def __init__(self, now: float) -> None:
        self.active = 0
        self.requests = 0
        self.busy = 0.0
        self._total = 0
        self._at = now

    def see(self, now: float, active: int, total: int) -> None:
        """Between two polls the number in flight is taken to change evenly."""
        self.busy += (now - self._at) * (self.active + active) / 2
        self.requests += total - self._total if total >= self._total else total
        self.active, self._total, self._at = active, total, now

    def cluster_removed(self) -> None:
        """If the cluster returns, its counters begin at 0."""
        self.active = self._total = 0

    def resume(self, now: float) -> None:
        """The time without polls was idle."""
        self._at = now


class Meter:
    """Polls the clusters that are watched or have requests in flight, so an idle app costs nothing. It polls often
    while requests are in flight, which makes `Flow.busy` a time average."""

    def __init__(self, admin: Admin) -> None:
        self._admin = admin
        self._flows: dict[str, Flow] = {}
        self._watched: dict[str, float] = {}
        """Until when."""
        self._polled: set[str] = set()
        self._wanted = asyncio.Event()
        self._complete = False
        """All clusters have been read once: an adopted Envoy has counts already."""
        self._reading = asyncio.Lock()  # A sample out of order would look like a restart of Envoy.

    def watch(self, keys: list[str]) -> None:
        now = time.monotonic()
        for key in keys:
            if key not in self._watched:
                self._flows.setdefault(key, Flow(now)).resume(now)
            self._watched[key] = now + WATCH_SECONDS
            self._wanted.set()

    @property
    def complete(self) -> bool:
        return self._complete

    def cluster_removed(self, key: str) -> None:
        """The revision still exists, and keeps its counts."""
        if key in self._flows:
            self._flows[key].cluster_removed()

    def forget(self, key: str) -> None:
        self._flows.pop(key, None)
        self._watched.pop(key, None)

    async def run(self) -> None:
        while True:
            with contextlib.suppress(AdminError):
                await self.poll()
            now = time.monotonic()
            self._watched = {key: end for key, end in self._watched.items() if end > now or self._flows[key].active}
            if not self._watched:
                self._wanted.clear()
                await self._wanted.wait()
            busy = any(self._flows[key].active for key in self._watched)
            await asyncio.sleep(BUSY_SECONDS if busy or not self._watched.keys() <= self._polled else IDLE_SECONDS)

    async def poll(self) -> None:
        """Read the counters of the watched clusters. Raises AdminError."""
        async with self._reading:
            keys = set(self._watched)
            if self._complete and not keys:
                return
            names = f"({'|'.join(keys)})" if self._complete and len(keys) <= MAX_NAMED else "a[0-9a-f]*"
            found = await self._admin.statistics(rf"^cluster\.{names}\.upstream_rq_", used_only=True)
            self._complete = True
        now, self._polled = time.monotonic(), keys
        for key in (keys & self._flows.keys()) | {name.split(".")[1] for name in found if name.startswith("cluster.a")}:
            active, waiting, total = (
                int(found.get(f"cluster.{key}.upstream_rq_{name}", 0)) for name in ("active", "pending_active", "total")
            )
            self._flows.setdefault(key, Flow(now)).see(now, active + waiting, total)
            if active + waiting:
                self._watched.setdefault(key, now)

    def load(self, keys: list[str], held: int) -> Load:
        """Of an app: the sum over its revisions' clusters."""
        flows = [self._flows[key] for key in keys if key in self._flows]
        return Load(
            in_flight=float(sum(flow.active for flow in flows)),
            busy_seconds=sum(flow.busy for flow in flows),
            requests=sum(flow.requests for flow in flows),
            held=held,
        )
