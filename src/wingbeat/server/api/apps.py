"""What Flyte's services lack for apps: operations, API keys, revisions, logs and the last hour of load."""

from __future__ import annotations

import asyncio
import datetime as dt
import time
from collections import deque
from collections.abc import Awaitable
from typing import TypedDict

import msgspec

from wingbeat.apps import AppId, Share
from wingbeat.apps.backend import ReplicaState
from wingbeat.apps.keys import ALL
from wingbeat.apps.overview import AppView
from wingbeat.apps.recorder import Interval
from wingbeat.apps.records import AppRecord
from wingbeat.apps.service import AppServing
from wingbeat.auth import Role, caller
from wingbeat.control.rpc.errors import InvalidRequest, Missing
from wingbeat.database.times import from_micros
from wingbeat.resources import DEFAULT_ORG
from wingbeat.server.api.logs import LineText, line_text
from wingbeat.server.api.query import AppQuery
from wingbeat.server.api.site import Pages, Problem
from wingbeat.server.web.responses import Request, Response

INTERVAL = 15.0
VIEWED_INTERVAL = 2.0
KEPT_SECONDS = 3600


class Sample(msgspec.Struct, frozen=True):
    at: float
    replicas: int
    requests: int
    rate: float
    """Requests per second since the previous sample."""


class Revision(TypedDict):
    number: int
    reason: str
    user: str
    created: dt.datetime


class AppDetails(TypedDict):
    view: AppView
    revisions: list[Revision]
    history: list[Sample]
    counts_requests: bool
    intervals: list[Interval]


class AppLogLine(LineText):
    at: dt.datetime
    system: bool
    replica: str


class AppKey(TypedDict):
    app: str
    project: str
    domain: str
    name: str
    created_by: str
    created_at: dt.datetime


class NewAppKey(TypedDict):
    key: str


class AppRequest(msgspec.Struct, forbid_unknown_fields=True):
    """A key without an app `name` is for all apps. `revision` is for rollback, and `shares` for traffic."""

    project: str = ""
    domain: str = ""
    name: str = ""
    key: str = ""
    revision: int = 0
    shares: list[Share] = []

    @property
    def app(self) -> AppId:
        if not (self.project and self.domain and self.name):
            raise InvalidRequest("the request must specify the app's project, domain and name")
        return AppId(DEFAULT_ORG, self.project, self.domain, self.name)


class AppMonitor:
    """Each server keeps its own samples, in memory. An app without replicas is sampled only while it is viewed."""

    def __init__(self, apps: AppServing, *, counts_requests: bool) -> None:
        self._apps, self._counts_requests = apps, counts_requests
        self._history: dict[AppId, deque[Sample]] = {}

    async def run(self) -> None:
        while True:
            await asyncio.sleep(INTERVAL)
            known, oldest = self._apps.reconciler.all_seen(), time.time() - KEPT_SECONDS
            self._history = {app: each for app, each in self._history.items() if app in known and each[-1].at > oldest}
            ending = {app for app, samples in self._history.items() if samples[-1].replicas or samples[-1].rate}
            for app in ending | {app for app, seen in known.items() if seen.replicas}:
                seen = await self._apps.backend.observe(app)
                self._sample(app, sum(each.state is ReplicaState.ACTIVE for each in seen.replicas), seen.requests)

    def _sample(self, app: AppId, replicas: int, requests: int) -> deque[Sample]:
        now = time.time()
        samples = self._history.setdefault(app, deque([Sample(now, replicas, requests, 0)]))
        if now - samples[-1].at > 2 * INTERVAL:  # It was idle until this interval.
            samples.append(msgspec.structs.replace(samples[-1], at=now - INTERVAL))
        if (elapsed := now - samples[-1].at) >= VIEWED_INTERVAL:
            rate = max(0, requests - samples[-1].requests) / elapsed
            samples.append(Sample(now, replicas, requests, round(rate, 2)))
        while samples[0].at < now - KEPT_SECONDS:
            samples.popleft()
        return samples

    async def details(self, query: AppQuery) -> AppDetails:
        view = await self._apps.view(AppId(*query.scope, query.name))
        revisions: list[Revision] = [
            {"number": each.number, "reason": each.reason, "user": each.created_by, "created": each.created_at}
            for each in await self._apps.revisions(view.app)
        ]
        history = list(self._sample(view.app, view.replicas, view.requests))
        intervals = self._apps.recorder.intervals(view.app) if self._apps.recorder else []
        return AppDetails(
            view=view, revisions=revisions, history=history, counts_requests=self._counts_requests, intervals=intervals
        )

    async def log(self, query: AppQuery) -> list[AppLogLine]:
        return [
            {"at": line.at, "system": line.system, "replica": line.replica, **line_text(line.text, query.search)}
            for line in await self._apps.tail(AppId(*query.scope, query.name), query.limit)
        ]


async def app_page(pages: Pages, request: Request) -> Response:
    try:
        if pages.apps is not None:
            await pages.apps.view(AppId(*pages.scope(request), request.params["name"]))
    except Missing as error:
        raise Problem(404, f"App {request.params['name']} not found", str(error)) from None
    return pages.console(request)


async def after(serving: AppServing, change: Awaitable[AppRecord]) -> AppView:
    return await serving.view((await change).id)


async def roll_back(serving: AppServing, request: AppRequest) -> AppView:
    return await after(serving, serving.lifecycle.roll_back(request.app, request.revision))


async def split_traffic(serving: AppServing, request: AppRequest) -> AppView:
    return await after(serving, serving.lifecycle.share(request.app, request.shares))


async def keys(serving: AppServing, request: AppRequest) -> list[AppKey]:
    return [
        {"app": key.app.name, "project": key.app.project, "domain": key.app.domain, "name": key.name,
         "created_by": key.created_by, "created_at": from_micros(key.created_at)}
        for key in await serving.keys.list()
        if caller().may(Role.ADMIN, key.app.project)
    ]  # fmt: skip


async def add_key(serving: AppServing, request: AppRequest) -> NewAppKey:
    return {"key": await serving.create_key(await _key_owner(serving, request), request.key)}


async def remove_key(serving: AppServing, request: AppRequest) -> None:
    await serving.delete_key(await _key_owner(serving, request), request.key)


async def _key_owner(serving: AppServing, request: AppRequest) -> AppId:
    return (await serving.lifecycle.get(request.app)).id if request.name else ALL
