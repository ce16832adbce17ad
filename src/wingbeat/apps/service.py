"""App serving put together."""

from __future__ import annotations

import asyncio
import datetime as dt
from collections.abc import Callable
from typing import Any

from flyteidl2.app.app_logs_service_connect import AppLogsServiceASGIApplication
from flyteidl2.app.app_service_connect import AppServiceASGIApplication

from wingbeat.apps.api import AppApi
from wingbeat.apps.backend import AppBackend, AppId, ReplicaLogLine
from wingbeat.apps.keys import ALL, Keys
from wingbeat.apps.lifecycle import Lifecycle
from wingbeat.apps.overview import AppView, view
from wingbeat.apps.policy import violations
from wingbeat.apps.reconciler import AppReconciler
from wingbeat.apps.recorder import recorder_of
from wingbeat.apps.records import AppRecord, RevisionRecord, everything
from wingbeat.apps.settings import AppSettings
from wingbeat.apps.tails import AppLogsApi
from wingbeat.apps.watches import Watches
from wingbeat.auth import Role, caller, caller_name
from wingbeat.control import Vault
from wingbeat.control.data.grants import Grants
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.codec import mount
from wingbeat.control.rpc.errors import ErrorInterceptor
from wingbeat.control.tenancy.projects import Projects
from wingbeat.database import Database


class AppServing:
    """The services for apps over one database and back end. `start` before the first request, `close` after the last.
    `apps` is what a server mounts."""

    def __init__(
        self,
        db: Database,
        backend: AppBackend,
        projects: Projects,
        vault: Vault,
        settings: AppSettings,
        *,
        clock: Callable[[], dt.datetime] = now,
        grants: Grants | None = None,
    ) -> None:
        self._db = db
        self.backend = backend
        self.recorder = recorder_of(backend)
        self.settings = settings
        projects.setting_checks.append(lambda c: violations(c, settings))
        self.keys = Keys(db, vault)
        self.reconciler = AppReconciler(db, backend, self.keys, settings, clock)
        self.lifecycle = Lifecycle(db, projects, self.reconciler, settings, clock)
        projects.archive_hooks.append(self.lifecycle.stop_project)
        self.watches = Watches(db, lambda record: api.render(record), settings.heartbeat_seconds)
        api = AppApi(db, self.lifecycle, self.reconciler, self.watches, settings, grants)
        logs = AppLogsApi(backend, self.lifecycle, self.reconciler, settings.heartbeat_seconds)
        interceptors = (ErrorInterceptor(),)
        self.apps: list[Any] = [
            mount(AppServiceASGIApplication, api, interceptors),
            mount(AppLogsServiceASGIApplication, logs, interceptors),
        ]

    async def start(self) -> None:
        """Take up the apps that there are. The back end is started when there is one."""
        await self.reconciler.start()

    async def close(self, *, keep: bool) -> None:
        """With `keep`, apps go on serving without us."""
        await self.reconciler.close(keep=keep)

    async def overview(self) -> list[AppView]:
        """The apps that the caller may see."""
        found = [record for record in await everything(self._db) if not record.deleting]
        found = [record for record in found if caller().may(Role.VIEWER, record.id.project)]
        return await self._views(found)

    async def view(self, app: AppId) -> AppView:
        """Raises Missing."""
        return (await self._views([await self.lifecycle.get(app)]))[0]

    async def _views(self, found: list[AppRecord]) -> list[AppView]:
        observed = [(record, await self.reconciler.look(record.id)) for record in found]
        if self.recorder and found:
            await self.recorder.refresh()
        return [view(record, seen, self.settings, self.recorder) for record, seen in observed]

    async def revisions(self, app: AppId) -> list[RevisionRecord]:
        """Those that one can roll back to, the newest first. Raises Missing."""
        return await self.lifecycle.revisions(app)

    async def tail(self, app: AppId, count: int) -> list[ReplicaLogLine]:
        """The last lines that its replicas have printed. Raises Missing."""
        await self.lifecycle.get(app)
        return [line async for line in self.backend.logs(app, tail=count)][-count:]

    async def create_key(self, app: AppId, name: str) -> str:
        """A key that opens this app, or every one with `ALL`, from when this returns. Raises Exists, InvalidRequest."""
        key = await self.keys.create(app, name, caller_name(self.settings.user))
        await self._open(app)
        return key

    async def delete_key(self, app: AppId, name: str) -> None:
        """It opens nothing any more when this returns. Raises Missing."""
        await self.keys.delete(app, name)
        await self._open(app)

    async def _open(self, app: AppId) -> None:
        """Tell the back end which keys there are now."""
        apps = [record.id for record in await everything(self._db)] if app == ALL else [app]
        await asyncio.gather(*[self.reconciler.settle(each) for each in apps])
