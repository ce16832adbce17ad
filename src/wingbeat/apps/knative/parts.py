"""A watch of the revisions or pods of Knative Services."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Generic, TypeVar

import msgspec

from wingbeat.apps.knative.objects import OWNER
from wingbeat.kubernetes import Client, ObjectCache
from wingbeat.kubernetes.cache import CachedObject

T = TypeVar("T", bound=CachedObject)


class Parts(Generic[T]):
    """Objects that belong to Services, by the name of those."""

    def __init__(
        self,
        client: Client,
        path: str,
        decode: Callable[[msgspec.Raw], T],
        changed: Callable[[str], None],
    ) -> None:
        self._by_owner: dict[str, dict[str, T]] = {}
        self._tell = changed
        self.cache = ObjectCache(client, path, decode, labels=OWNER, changed=self._changed)

    def of(self, service: str) -> list[T]:
        return list(self._by_owner.get(service, {}).values())

    def _changed(self, old: T | None, new: T | None) -> None:
        for each in (old, new):
            if each is not None:
                about: Any = each.metadata
                owner = about.labels.get(OWNER, "")
                parts = self._by_owner.setdefault(owner, {})
                if each is new:
                    parts[about.name] = each
                else:
                    parts.pop(about.name, None)
                if not parts:
                    del self._by_owner[owner]
        if some := new or old:
            metadata: Any = some.metadata
            self._tell(metadata.labels.get(OWNER, ""))
