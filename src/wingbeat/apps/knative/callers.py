"""Which namespace a call to the gateway comes from. A discovery alias alone proves nothing: it is a Service's name."""

from __future__ import annotations

import asyncio
import time

from cachetools import TTLCache

from wingbeat.apps.knative.objects import PODS, parse
from wingbeat.kubernetes import Client, Unreachable

FRESH_SECONDS = 5.0
"""After that, another pod may have the address."""
OUTAGE_SECONDS = 900.0
"""While the API server is down, an address stays admitted for this long after its pod was last seen."""
REPORT_SECONDS = 8.0
"""How long a call waits for the kubelet to report the address of a new pod."""
REQUEST_SECONDS = 2.0


class Callers:
    """Asks the API server whether a namespace has a live pod with an IP address. Concurrent calls share one request."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._seen: TTLCache[tuple[str, str], float] = TTLCache(100_000, OUTAGE_SECONDS)
        self._lookups: TTLCache[tuple[str, str], asyncio.Task[bool]] = TTLCache(100_000, OUTAGE_SECONDS)
        self._retry_at = 0.0

    async def is_pod_of(self, namespace: str, address: str) -> bool:
        """Raises ApiError and Unreachable for an address that was not seen before."""
        key, now = (namespace, address.removeprefix("::ffff:")), time.monotonic()
        if (seen := self._seen.get(key)) is not None and now < max(seen + FRESH_SECONDS, self._retry_at):
            return True
        if (lookup := self._lookups.get(key)) is None or lookup.done():
            lookup = self._lookups[key] = asyncio.create_task(self._look_up(key))
        return await asyncio.shield(lookup)

    async def _look_up(self, key: tuple[str, str]) -> bool:
        namespace, address = key
        fields = f"status.podIP={address},status.phase!=Succeeded,status.phase!=Failed"
        query = {"fieldSelector": fields, "resourceVersion": "0"}  # From the API server's cache.
        deadline = time.monotonic() + REPORT_SECONDS
        while True:
            try:
                found = await self._client.request("GET", PODS.path(namespace), query=query, timeout=REQUEST_SECONDS)
            except Unreachable:
                self._retry_at = time.monotonic() + FRESH_SECONDS
                if key in self._seen:
                    return True
                raise
            if parse(found)["items"]:
                self._seen[key] = time.monotonic()
                return True
            self._seen.pop(key, None)
            if time.monotonic() > deadline:
                return False
            await asyncio.sleep(0.2)
