"""TaskActions in a database whose work is in a cluster: for more of them than the cluster's own database likes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

import msgspec

from wingbeat.resources import TaskAction
from wingbeat.stores import EVERYTHING, Selector, SqlStore, Store
from wingbeat.stores.kubernetes import object_names


class ClusterStore(Store, Protocol):
    """What the engine of a cluster works on."""

    async def redeliver(self) -> int:
        """Send again the events that an engine before may not have delivered; returns how many. Raises Unavailable."""


class DatabaseActions(SqlStore):
    async def create(self, action: TaskAction, **how: Any) -> TaskAction:
        """Pods are named after their actions. Here nobody else would notice that two have the same name."""
        metadata = msgspec.structs.replace(action.metadata, name=object_names(action.id)[-1])
        return await super().create(action.having(metadata=metadata), **how)

    @property
    def work(self) -> Selector:
        """All: the pods of an action go with it, and no owner reference does that here."""
        return EVERYTHING

    async def expired(self, before: str) -> Sequence[str] | None:
        return None

    async def remove(self, versions: Sequence[str]) -> int:
        return 0

    async def redeliver(self) -> int:
        """Status and events are written together."""
        return 0
