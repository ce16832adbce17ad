"""Why pods do not start, where their own status does not say: a volume that is not there, a network that fails. The
cluster's events tell."""

from __future__ import annotations

import asyncio
import datetime as dt
import logging

import msgspec

from wingbeat.kubernetes import EVENTS, ApiError, Client, Gone, Unreachable
from wingbeat.kubernetes.watching import list_pages

log = logging.getLogger(__name__)

EVERY = 30.0
_WITHOUT_CAUSE = ("Error: ErrImagePull", "Error: ImagePullBackOff")
"""A kubelet follows each event that explains a failed pull with one of these."""


class _Regarded(msgspec.Struct):
    uid: str = ""


class _Event(msgspec.Struct, rename="camel"):
    involved_object: _Regarded
    reason: str = ""
    message: str = ""
    last_timestamp: dt.datetime | None = None
    event_time: dt.datetime | None = None

    @property
    def at(self) -> float:
        at = self.last_timestamp or self.event_time
        return at.timestamp() if at else 0.0


_decoder = msgspec.json.Decoder(_Event)


class PodWarnings:
    """Those of all pods of a namespace. Looked up only when somebody asks, and then for everybody: the API server goes
    through all of the namespace's events for each request."""

    def __init__(self, client: Client, namespace: str) -> None:
        self._client = client
        self._path = EVENTS.path(namespace)
        self._last: dict[str, _Event] = {}
        self.every = EVERY
        """Seconds between two polls."""
        self._next_poll = 0.0
        self._lock = asyncio.Lock()

    async def last(self, uid: str) -> str:
        """The last one of the pod with this uid; empty where there is none, or none can be had."""
        async with self._lock:
            if asyncio.get_running_loop().time() >= self._next_poll:
                try:
                    self._last = await self._read()
                except (ApiError, Gone, Unreachable) as error:
                    log.warning(
                        "cannot read Events, so the causes of pod start-up failures are not reported: %s", error
                    )
                self._next_poll = asyncio.get_running_loop().time() + self.every
        event = self._last.get(uid)
        return f"{event.reason}: {event.message}" if event is not None else ""

    async def _read(self) -> dict[str, _Event]:
        found: dict[str, _Event] = {}
        async for page in list_pages(self._client, self._path, fields="involvedObject.kind=Pod,type=Warning"):
            for event in map(_decoder.decode, page.items):
                uid = event.involved_object.uid
                if event.message not in _WITHOUT_CAUSE and (uid not in found or event.at >= found[uid].at):
                    found[uid] = event
        return found
