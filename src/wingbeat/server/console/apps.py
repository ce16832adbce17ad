"""An app's revisions, log, and the last hour of its load. Each server keeps its own samples, in memory."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import deque
from typing import Any

import msgspec

from wingbeat.apps import AppId
from wingbeat.apps.overview import AppView
from wingbeat.apps.service import AppServing
from wingbeat.database import DatabaseUnavailable
from wingbeat.server.console.query import Query
from wingbeat.server.pages.logs import clean

INTERVAL = 15.0
VIEWED_INTERVAL = 2.0
KEPT_SECONDS = 3600


class Sample(msgspec.Struct, frozen=True):
    at: float
    replicas: int
    requests: int
    rate: float
    """Requests per second since the previous sample."""


class AppMonitor:
    def __init__(self, apps: AppServing, *, counts_requests: bool) -> None:
        self._apps, self._counts_requests = apps, counts_requests
        self._history: dict[AppId, deque[Sample]] = {}

    async def run(self) -> None:
        while True:
            await asyncio.sleep(INTERVAL)
            with contextlib.suppress(DatabaseUnavailable):
                self._history = {view.app: self._sample(view) for view in await self._apps.overview()}

    def _sample(self, view: AppView) -> deque[Sample]:
        now = time.time()
        samples = self._history.setdefault(view.app, deque([Sample(now, view.replicas, view.requests, 0)]))
        if (elapsed := now - samples[-1].at) >= VIEWED_INTERVAL:
            rate = max(0, view.requests - samples[-1].requests) / elapsed
            samples.append(Sample(now, view.replicas, view.requests, round(rate, 2)))
        while samples[0].at < now - KEPT_SECONDS:
            samples.popleft()
        return samples

    async def details(self, query: Query) -> dict[str, Any]:
        view = await self._apps.view(AppId(*query.scope, query.name))
        revisions = [
            {"number": each.number, "reason": each.reason, "user": each.created_by, "created": each.created_at}
            for each in await self._apps.revisions(view.app)
        ]
        history = list(self._sample(view))
        return {"view": view, "revisions": revisions, "history": history, "counts_requests": self._counts_requests}

    async def log(self, query: Query) -> list[dict[str, Any]]:
        return [
            {"at": line.at, "system": line.system, "text": clean(line.text), "replica": line.replica}
            for line in await self._apps.tail(AppId(*query.scope, query.name), query.limit)
        ]
