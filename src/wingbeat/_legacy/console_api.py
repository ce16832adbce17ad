"""The released entry points of /wingbeat/v1, and the one request type that all its handlers took."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Annotated, Any

import msgspec

from wingbeat._legacy.site import Mounted
from wingbeat.auth import Role, caller
from wingbeat.auth.locations import Locations
from wingbeat.auth.rules import AUTHENTICATED, viewer
from wingbeat.control import Links, LogSource
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.database import Database, Records
from wingbeat.resources import DEFAULT_ORG, ROOT_ACTION, ActionId, RunId
from wingbeat.server.config.settings import Settings
from wingbeat.server.console.apps import AppMonitor
from wingbeat.server.console.files import Files
from wingbeat.server.console.query import Position
from wingbeat.server.console.routes import IN, V1, Console, connect_errors
from wingbeat.server.web.responses import Response, json_response
from wingbeat.server.web.routing import GET, Mounts, Routes
from wingbeat.storage import Storage
from wingbeat.stores import Store

PREFIX = V1.prefix


class Query(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    project: str = ""
    domain: str = ""
    run: str = ""
    action: str = ROOT_ACTION
    attempt: Annotated[int, msgspec.Meta(ge=1, le=10**6)] = 1
    name: str = ""
    uri: str = ""
    search: str = ""
    phase: str = ""
    task: str = ""
    version: str = ""
    trigger: str = ""
    hours: Annotated[int, msgspec.Meta(ge=0, le=10**6)] = 0
    cursor: str = ""
    before: Position | None = None
    start: Position | None = None
    limit: Annotated[int, msgspec.Meta(ge=1, le=5000)] = 50

    @property
    def scope(self) -> tuple[str, str, str]:
        return DEFAULT_ORG, self.project, self.domain

    @property
    def action_id(self) -> ActionId:
        if not self.run:
            raise InvalidRequest("the parameter run is required")
        return RunId(*self.scope, self.run).action(self.action)


Handler = Callable[[Query], Awaitable[Any]]


class ConsoleApi(Mounted):
    """Handlers in `unscoped` must themselves leave out the projects that the caller may not see."""

    def __init__(self, unscoped: Mapping[str, Handler], scoped: Mapping[str, Handler]) -> None:
        section = Routes[None](PREFIX, connect_errors)
        for name, handler in unscoped.items():
            section.json(GET, f"/{name}", AUTHENTICATED, Query, Response, _adapted(handler, scoped=False))
        for name, handler in scoped.items():
            section.json(GET, f"{IN}/{name}", viewer(), Query, Response, _adapted(handler, scoped=True))
        section.fallback(GET, "/{path}", None)
        super().__init__(section.bind(None))


def _adapted(handler: Handler, *, scoped: bool) -> Callable[[None, Query], Awaitable[Response]]:
    async def handle(context: None, query: Query) -> Response:
        if scoped:
            caller().require(Role.VIEWER, query.project)
        result = await handler(query)
        return result if isinstance(result, Response) else json_response(result)

    return handle


def console_routes(
    settings: Settings,
    db: Database,
    store: Store,
    storage: Storage,
    logs: LogSource,
    links: Links,
    apps: AppMonitor,
    budget: Any,
) -> Mounts:
    files = Files(storage, Locations(storage.base_uri, settings.domains), links)
    return V1.bind(Console(settings, db, Records(db), store, storage, logs, files, apps, budget))
