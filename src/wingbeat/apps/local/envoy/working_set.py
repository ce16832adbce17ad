"""Which apps Envoy has routes and clusters for."""

from __future__ import annotations

import time
from collections.abc import Callable, Container

from wingbeat.apps.backend import AppId

MAX_IDLE = 10
"""Idle apps that stay in Envoy. Each adds about 3 ms to a deployment."""
RESUME_SECONDS = 10.0
"""The time that a request has to get from its lookup to the app's cluster."""


class WorkingSet:
    """Envoy parses all of its routes at every change, so it gets only the apps that are busy or were just looked up,
    and the `MAX_IDLE` most recently used others.

    Whatever makes an app busy must `touch` it: `choose` examines no other apps, so its cost does not grow with them."""

    def __init__(self, is_busy: Callable[[AppId], bool]) -> None:
        self._is_busy = is_busy
        self._apps: dict[AppId, None] = {}
        """The least recently used comes first."""
        self._looked_up: dict[AppId, float] = {}

    def touch(self, app: AppId) -> None:
        self._apps.pop(app, None)
        self._apps[app] = None

    def look_up(self, app: AppId) -> None:
        self.touch(app)
        self._looked_up[app] = time.monotonic()

    def choose(self, existing: Container[AppId]) -> tuple[set[AppId], set[AppId]]:
        """The apps that Envoy needs now, and those among them for which requests may be resuming."""
        oldest = time.monotonic() - RESUME_SECONDS
        self._looked_up = {app: at for app, at in self._looked_up.items() if at > oldest and app in existing}
        self._apps = {app: None for app in self._apps if app in existing}
        idle = [app for app in reversed(self._apps) if app not in self._looked_up and not self._is_busy(app)]
        for app in idle[MAX_IDLE:]:
            del self._apps[app]
        return set(self._apps), set(self._looked_up)
