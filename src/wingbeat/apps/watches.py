"""Watches of apps: what is there, then every change, and a sign of life when nothing changes.

A watch remembers which apps have changed, not the changes: a slow reader gets the latest state of each, never a gap.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from typing import Any

from flyteidl2.app.app_definition_pb2 import App, Meta
from flyteidl2.app.app_payload_pb2 import CreateEvent, DeleteEvent, UpdateEvent, WatchResponse

from wingbeat.apps import messages, records
from wingbeat.apps.addresses import key
from wingbeat.apps.backend import AppId
from wingbeat.apps.lifecycle import missing_app
from wingbeat.apps.records import AppRecord
from wingbeat.auth import Role, caller
from wingbeat.database import Database
from wingbeat.database.group import RECONNECTED

Render = Callable[[AppRecord], Any]
"""A record as an App message."""


class Watches:
    def __init__(self, db: Database, render: Render, heartbeat: float) -> None:
        self._db = db
        self._render = render
        self._heartbeat = heartbeat

    def one(self, app: AppId) -> AsyncGenerator[Any, None]:
        """WatchResponses about one app, until it is deleted. Raises Missing."""
        return self._watch(lambda id: id == app, records.ONE, key(app), app)

    def many(self, *scope: str) -> AsyncGenerator[Any, None]:
        """WatchResponses about all apps of an organisation, or of a project in it, or of a domain of that."""
        where = " AND ".join(f"{column} = ?" for column in ("org", "project", "domain")[: len(scope)])
        may = caller().may
        return self._watch(
            lambda id: key(id)[: len(scope)] == scope and may(Role.VIEWER, id.project), where, scope, None
        )

    async def _watch(
        self, wanted: Callable[[AppId], bool], where: str, params: tuple[str, ...], only: AppId | None
    ) -> AsyncGenerator[Any, None]:
        changed: dict[AppId, None] = {}
        woken = asyncio.Event()

        def note(columns: tuple[str, str, str, str]) -> None:
            if wanted(app := AppId(*columns)):
                changed[app] = None
                woken.set()

        missed = asyncio.Event()

        def reconnected(_: object) -> None:
            missed.set()
            woken.set()

        subscriptions = self._db.subscribe(records.TOPIC, note), self._db.subscribe(RECONNECTED, reconnected)
        try:
            found = await self._db.read(
                lambda c: records.select(c, f"{where} AND deleting = 0", params, "ORDER BY project, domain, name")
            )
            found = [record for record in found if wanted(record.id)]
            if only is not None and not found:
                raise missing_app(only)
            known = {record.id for record in found}
            for record in found:
                for message in self._appeared(record):
                    yield message
            while True:
                try:
                    async with asyncio.timeout(self._heartbeat):
                        await woken.wait()
                except TimeoutError:
                    if only is None:
                        yield WatchResponse()
                    else:
                        changed[only] = None
                woken.clear()
                if missed.is_set():
                    missed.clear()
                    found = await self._db.read(lambda c: records.select(c, where, params))
                    changed.update(dict.fromkeys([*known, *(record.id for record in found if wanted(record.id))]))
                while changed:
                    id = next(iter(changed))
                    del changed[id]
                    latest = await self._find(id)
                    if latest is not None and not latest.deleting:
                        if id in known:
                            yield WatchResponse(update_event=UpdateEvent(updated_app=self._render(latest)))
                        else:
                            known.add(id)
                            for message in self._appeared(latest):
                                yield message
                    elif id in known:
                        known.discard(id)
                        yield WatchResponse(
                            delete_event=DeleteEvent(app=App(metadata=Meta(id=messages.identifier(id))))
                        )
                        if only is not None:
                            return
        finally:
            for unsubscribe in subscriptions:
                unsubscribe()

    async def _find(self, app: AppId) -> AppRecord | None:
        return await self._db.read(lambda c: records.find(c, app))

    def _appeared(self, record: AppRecord) -> tuple[Any, Any]:
        """The SDK looks at updates only: without the second message it would wait for the next change of an app that
        is where it shall be already."""
        app = self._render(record)
        return (
            WatchResponse(create_event=CreateEvent(app=app)),
            WatchResponse(update_event=UpdateEvent(updated_app=app)),
        )
