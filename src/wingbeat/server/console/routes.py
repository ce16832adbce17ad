"""Connects each resource to the parts of the server that it reads."""

from __future__ import annotations

from functools import partial
from typing import Any

from wingbeat.auth import caller
from wingbeat.auth.locations import Locations
from wingbeat.control import Links, LogSource
from wingbeat.database import Database, Records
from wingbeat.scheduling.budget import Budget
from wingbeat.server.config.settings import Settings
from wingbeat.server.console.action import explain, values
from wingbeat.server.console.api import PREFIX, ConsoleApi, Handler
from wingbeat.server.console.apps import AppMonitor
from wingbeat.server.console.capacity import capacity
from wingbeat.server.console.files import Files
from wingbeat.server.console.logs import log_page
from wingbeat.server.console.query import Query
from wingbeat.server.console.runs import runs
from wingbeat.server.console.timeline import actions
from wingbeat.server.console.triggers import triggers
from wingbeat.server.web.asgi import ASGIApp
from wingbeat.storage import Storage
from wingbeat.stores import Store


def console_routes(
    settings: Settings,
    db: Database,
    store: Store,
    storage: Storage,
    logs: LogSource,
    links: Links,
    apps: AppMonitor,
    budget: Budget | None,
) -> list[tuple[str, ASGIApp]]:
    async def session(query: Query) -> dict[str, Any]:
        roles = {project: str(role) for project, role in caller().roles.items()}
        return {"user": caller().name, "roles": roles, "project": settings.project}

    records, files = Records(db), Files(storage, Locations(storage.base_uri, settings.domains), links)
    scoped: dict[str, Handler] = {
        "actions": partial(actions, db),
        "why": partial(explain, records),
        "values": partial(values, records, storage),
        "log": partial(log_page, records, logs),
        "files": files.listing,
        "file": files.content,
        "triggers": partial(triggers, db),
        "app": apps.details,
        "app-log": apps.log,
        "capacity": partial(capacity, db, store, settings.limits_by_queue, budget),
    }
    return [(PREFIX, ConsoleApi({"session": session, "runs": partial(runs, db)}, scoped))]
