"""What the pages need of app serving."""

from __future__ import annotations

from typing import Protocol

from wingbeat._aliases import forward_attributes
from wingbeat.apps import AppId, ReplicaLogLine
from wingbeat.apps.overview import AppView
from wingbeat.apps.records import RevisionRecord


class Apps(Protocol):
    """What the pages ask of app serving."""

    async def overview(self) -> list[AppView]: ...

    async def view(self, app: AppId) -> AppView: ...

    async def tail(self, app: AppId, count: int) -> list[ReplicaLogLine]: ...

    async def revisions(self, app: AppId) -> list[RevisionRecord]: ...


forward_attributes(__name__)
