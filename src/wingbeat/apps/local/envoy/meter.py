"""How much passes through each cluster, from Envoy's own counters."""

from __future__ import annotations

import asyncio
import contextlib
import time

from wingbeat._renamed_methods import renamed_methods
from wingbeat.apps.local.dataplane import Load
from wingbeat.apps.local.envoy.admin import Admin, AdminError

BUSY_SECONDS = 0.25
IDLE_SECONDS = 1.0
"""Between two polls, with and without requests in flight."""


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


@renamed_methods(look="poll")
class Meter:
    """Looks often while something is in flight. `Flow.busy` so is a time average, of many looks."""

    def __init__(self, admin: Admin) -> None:
        self._admin = admin
        self._flows: dict[str, Flow] = {}
        self._reading = asyncio.Lock()  # A sample out of order would look like a restart of Envoy.

    async def run(self) -> None:
        while True:
            with contextlib.suppress(AdminError):
                await self.poll()
            busy = any(flow.active for flow in self._flows.values())
            await asyncio.sleep(BUSY_SECONDS if busy else IDLE_SECONDS)

    async def poll(self) -> None:
        """Read the counters of all apps. Raises AdminError."""
        async with self._reading:
            found = await self._admin.statistics(r"^cluster\.a[0-9a-f]*\.upstream_rq_")
        now = time.monotonic()
        for name, value in found.items():
            if name.endswith(".upstream_rq_active"):
                key = name.split(".")[1]
                total = int(found.get(f"cluster.{key}.upstream_rq_total", 0))
                waiting = int(found.get(f"cluster.{key}.upstream_rq_pending_active", 0))
                self._flows.setdefault(key, Flow(now)).see(now, int(value) + waiting, total)

    look = poll  # its released name

    def load(self, keys: list[str], held: int) -> Load:
        """Of an app: the sum over its revisions' clusters."""
        flows = [self._flows[key] for key in keys if key in self._flows]
        return Load(
            in_flight=float(sum(flow.active for flow in flows)),
            busy_seconds=sum(flow.busy for flow in flows),
            requests=sum(flow.requests for flow in flows),
            held=held,
        )
