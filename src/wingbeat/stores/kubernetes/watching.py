"""A watch of TaskActions: a reader that follows the API server, and a consumer that may be slower."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing

import msgspec

from wingbeat.kubernetes import ApiError, Client, Gone, Unreachable, follow
from wingbeat.resources import TaskAction
from wingbeat.stores.kubernetes.objects import TASKACTIONS, decode, label_selector
from wingbeat.stores.pending import PendingEvents
from wingbeat.stores.protocol import Expired, Selector, StoreError, Unavailable, WatchEvent, WatchType
from wingbeat.stores.selection import EVERYTHING, matches_place, owner_uid_of

BOOKMARK_SECONDS = 10.0
PENDING_LIMIT = 200_000


def selected(selector: Selector, action: TaskAction) -> bool:
    """What the API server cannot decide by labels."""
    return selector is EVERYTHING or matches_place(
        selector, action.id, action.spec.parent_action_name, owner_uid_of(action)
    )


class Watcher:
    def __init__(
        self,
        client: Client,
        namespace: str,
        selector: Selector,
        since: str,
        *,
        bookmark_seconds: float,
        written: dict[str, TaskAction] | None = None,
    ) -> None:
        """`written` holds the responses to our own writes by resource version, which saves decoding their events."""
        self._written = {} if written is None else written
        self._client = client
        self._path = TASKACTIONS.path(namespace)
        self._selector = selector
        self._since = since
        self._bookmark_seconds = bookmark_seconds
        self._seen = since
        """Everything up to this version has been read."""
        self._pending = PendingEvents()
        self._failure: Exception | None = None

    async def events(self) -> AsyncGenerator[WatchEvent, None]:
        reader = asyncio.create_task(self._read(), name="watch of TaskActions")
        try:
            while True:
                if self._pending:
                    if len(self._pending) > PENDING_LIMIT:
                        raise Expired("this watch has fallen too far behind: list again")
                    yield self._pending.take()
                elif self._failure is not None:
                    raise self._failure
                elif not await self._wait():
                    yield WatchEvent(WatchType.BOOKMARK, None, None, self._seen)
        finally:
            reader.cancel()
            await asyncio.gather(reader, return_exceptions=True)

    async def _wait(self) -> bool:
        """Until there is something to do (True), or a bookmark is due (False)."""
        self._pending.wake.clear()
        try:
            async with asyncio.timeout(self._bookmark_seconds):
                await self._pending.wake.wait()
        except TimeoutError:
            return bool(self._pending) or self._failure is not None
        return True

    async def _read(self) -> None:
        try:
            changes = follow(self._client, self._path, self._since, labels=label_selector(self._selector))
            async with aclosing(changes) as each:  # type: ignore[type-var]
                async for change in each:
                    if change.type != "BOOKMARK":
                        action = self._written.pop(change.version, None) or decode(change.object)[0]
                        if selected(self._selector, action):
                            event = WatchEvent(WatchType(change.type), action.id, action, change.version)
                            self._pending.add(event)
                    self._seen = change.version
        except Gone as error:
            self._failure = Expired(f"the resource version is too old for the API server: {error}")
        except (ApiError, Unreachable) as error:
            self._failure = Unavailable(str(error))
        except (ValueError, msgspec.MsgspecError) as error:
            self._failure = StoreError(f"the API server sent a TaskAction that cannot be read: {error}")
        finally:
            self._pending.wake.set()
