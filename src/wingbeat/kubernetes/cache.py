"""A cache of some of a cluster's objects, kept current by list and watch."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import aclosing
from typing import Generic, Protocol, TypeVar

import msgspec

from wingbeat.kubernetes.client import ApiError, Client, Unreachable
from wingbeat.kubernetes.watching import Gone, follow, list_pages

log = logging.getLogger(__name__)

FIRST_RETRY, LAST_RETRY = 0.1, 10.0


class _Metadata(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def resource_version(self) -> str: ...


class CachedObject(Protocol):
    @property
    def metadata(self) -> _Metadata: ...


T = TypeVar("T", bound=CachedObject)


class ObjectCache(Generic[T]):
    """The objects of one collection by name. `run` it in a task; `synced` is set once the first listing is in.

    `decode` takes the JSON of an object and may keep as little of it as it likes. `changed` is called on the event
    loop with the object before and after a change (None: it was not there, it is gone).
    """

    def __init__(
        self,
        client: Client,
        path: str,
        decode: Callable[[msgspec.Raw], T],
        *,
        labels: str = "",
        changed: Callable[[T | None, T | None], None] | None = None,
    ) -> None:
        self._client = client
        self._path = path
        self._decode = decode
        self._labels = labels
        self._changed = changed
        self._objects: dict[str, T] = {}
        self.synced = asyncio.Event()
        self.last_error: Exception | None = None
        """Why the cache cannot follow the server at the moment; None when it does."""

    def __len__(self) -> int:
        return len(self._objects)

    def get(self, name: str) -> T | None:
        return self._objects.get(name)

    def items(self) -> Iterator[T]:
        return iter(list(self._objects.values()))

    async def run(self) -> None:
        """Follow the server until cancelled."""
        version, wait = "", FIRST_RETRY
        while True:
            try:
                if not version:
                    version = await self._list()
                    self.synced.set()
                async with aclosing(  # type: ignore[type-var]
                    follow(self._client, self._path, version, labels=self._labels)
                ) as changes:
                    async for change in changes:
                        self.last_error, wait = None, FIRST_RETRY
                        version = change.version
                        if change.type != "BOOKMARK":
                            self._take(self._decode(change.object), gone=change.type == "DELETED")
            except Gone:
                version = ""
            except (ApiError, Unreachable) as error:
                self.last_error = error
                log.warning("cannot watch %s, retrying: %s", self._path, error)
                await asyncio.sleep(wait)
                wait = min(wait * 2, LAST_RETRY)

    async def _list(self) -> str:
        found: set[str] = set()
        version = ""
        async for page in list_pages(self._client, self._path, labels=self._labels):
            version = version or page.version
            for each in page.items:
                object = self._decode(each)
                found.add(object.metadata.name)
                self._take(object, gone=False)
        for name in self._objects.keys() - found:
            self._take(self._objects[name], gone=True)
        self.last_error = None
        return version

    def _take(self, object: T, *, gone: bool) -> None:
        name = object.metadata.name
        old = self._objects.get(name)
        if gone:
            self._objects.pop(name, None)
        elif old is not None and old.metadata.resource_version == object.metadata.resource_version:
            return
        else:
            self._objects[name] = object
        if self._changed is not None:
            try:
                self._changed(old, None if gone else object)
            except Exception:
                log.exception("an event handler of the %s watch cache failed", self._path)
