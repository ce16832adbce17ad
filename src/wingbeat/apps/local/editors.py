"""Routes the local ingress to the editors of debug sessions."""

from __future__ import annotations

import asyncio

from wingbeat.apps.editors import Editors, Session
from wingbeat.apps.local.backend import LocalBackend
from wingbeat.apps.local.dataplane import Route
from wingbeat.resources import RunId

SWEEP_SECONDS = 2.0


class EditorRoutes:
    def __init__(self, editors: Editors, backend: LocalBackend) -> None:
        self._editors, self._backend = editors, backend
        self._routed: dict[RunId, Session] = {}
        self._lock = asyncio.Lock()

    async def expose(self, session: Session) -> None:
        route = Route(
            app=session.app,
            label=session.label,
            revision=1,
            requires_auth=True,
            keys=session.keys,
            cookie=session.cookie,
        )
        async with self._lock:
            self._routed[session.run] = session
            await self._backend.data_plane.set_endpoints(session.app, 1, [int(session.address.rpartition(":")[2])])
            await self._backend.route(session.app, route)

    async def sweep(self) -> None:
        """The loop that removes the routes of ended sessions."""
        while True:
            await asyncio.sleep(SWEEP_SECONDS)
            async with self._lock:
                for run, session in list(self._routed.items()):
                    if await self._editors.find(run) != session:
                        await self._backend.route(session.app, None)
                        del self._routed[run]
