"""Apps in a namespace per project, and their move from the server's namespace."""

from __future__ import annotations

import asyncio
import contextlib
import copy
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path
from typing import Protocol

import msgspec

from wingbeat.apps.backend import AppId, BackendUnavailable, Observation, ReplicaLogLine, Revision, RevisionPhase
from wingbeat.apps.changes import Changes
from wingbeat.apps.knative.backend import KnativeBackend
from wingbeat.apps.recorder import recorder_of
from wingbeat.concurrency.supervisor import cancel, supervise
from wingbeat.control.rpc.errors import NotNow
from wingbeat.execution.credentials import Workload
from wingbeat.kubernetes import ApiError, Unreachable
from wingbeat.plugins.pod.bucket_keys import Holder, PodKeys
from wingbeat.sdk.bundle import in_place_of_a0
from wingbeat.sdk.runtime import bucket_proxy

KEPT_CHECK_SECONDS = 10.0


class Namespaces(Protocol):
    @property
    def name(self) -> Callable[[str], str]: ...

    @property
    def bucket_keys(self) -> PodKeys | None: ...

    async def problem(self, project: str) -> str: ...

    async def has_earlier_tasks(self, project: str, domain: str) -> bool: ...


class ProjectApps:
    """See `AppBackend`. `home` has the apps from before the mode was turned on; `backend` makes that of a namespace."""

    def __init__(self, home: KnativeBackend, backend: Callable[[str], KnativeBackend], namespaces: Namespaces) -> None:
        self._home, self._backend, self._namespaces = home, backend, namespaces
        self.recorder = recorder_of(home)
        self._backends: dict[str, KnativeBackend] = {}
        self._forwarding: dict[str, asyncio.Task[None]] = {}
        """By project, once its back end has started."""
        self._cleanup: asyncio.Task[None] | None = None
        self._changes = Changes([])
        self._moving: dict[AppId, str] = {}
        """Apps that still serve from `home`, with the status of their move."""
        self._switched: set[AppId] = set()
        self._kept: set[AppId] = set()
        """Apps that have moved, and stay in `home` too while tasks there know them only by their old address."""

    async def start(self) -> None:
        await self._home.start()
        self._forwarding[""] = supervise("project apps", partial(self._forward, self._home))
        self._cleanup = supervise("moved apps", self._delete_kept)

    async def close(self, *, keep: bool) -> None:
        await cancel(*self._forwarding.values(), *filter(None, [self._cleanup]))
        for backend in (self._home, *self._backends.values()):
            await backend.close(keep=keep)

    async def check(self, revision: Revision) -> None:
        await (await self._ready(revision.app.project)).check(revision)

    async def apply(self, revision: Revision) -> None:
        app = revision.app
        must_move = self._home.has(app) and app not in self._kept
        if must_move and (await self._home.observe(app)).serving:
            self._moving.setdefault(app, "")
        backend = await self._ready(app.project)
        if (keys := self._namespaces.bucket_keys) and keys.serves(app.project):
            revision = _with_bucket_key(revision, keys)
        if must_move and (waiting := await self._move(revision, backend)):
            status = f"moving to namespace {self._namespaces.name(app.project)}: {waiting}"
            if app in self._moving:
                self._moving[app] = status = f"{status}; the previous replicas keep serving"
            raise NotNow(status)
        await backend.apply(revision)

    async def _move(self, revision: Revision, backend: KnativeBackend) -> str:
        """Take one step, and return what the next one waits for. Apps of a domain may call each other, so none gets
        traffic until all are ready, and no old one is deleted until all get traffic."""
        app = revision.app
        if revision.others:
            return "only the newest revision can move, so end the app's traffic split and remove its tags"
        if app in self._moving:
            group = [each for each in self._moving if (each.project, each.domain) == (app.project, app.domain)]
            seen = {each: await backend.observe(each) for each in group}
            starting = sorted(each.name for each in group if not seen[each].serving)
            await backend.apply(revision, publish=not starting or app in self._switched)
            if starting:
                return f"waiting until these apps are ready there, or are stopped: {', '.join(starting)}"
            routed = all(each in self._switched and _is_ready(seen[each]) for each in group)
            self._switched.add(app)
            if not routed:
                return "waiting for Kourier to route the domain's apps there"
        keep = app in self._moving and await self._namespaces.has_earlier_tasks(app.project, app.domain)
        if not keep:
            await self._home.delete(app, unpublish=False)
        self._end_move(app)
        if keep:
            self._kept.add(app)
        return ""

    async def _delete_kept(self) -> None:
        while True:
            await asyncio.sleep(KEPT_CHECK_SECONDS)
            for app in list(self._kept):
                with contextlib.suppress(ApiError, Unreachable, BackendUnavailable, NotNow):
                    if not await self._namespaces.has_earlier_tasks(app.project, app.domain):
                        await self._home.delete(app, unpublish=False)
                        self._kept.discard(app)

    def _end_move(self, app: AppId) -> None:
        self._kept.discard(app)
        self._moving.pop(app, None)
        self._switched.discard(app)

    async def stop(self, app: AppId) -> None:
        self._end_move(app)
        for backend in await self._having(app):
            await backend.stop(app)

    async def delete(self, app: AppId) -> None:
        self._end_move(app)
        for backend in await self._having(app):
            await backend.delete(app)
        await self._home.addresses.remove_orphans(app)

    async def observe(self, app: AppId) -> Observation:
        seen = await (await self._current(app)).observe(app)
        if self._moving.get(app) and _is_ready(seen):  # Its URL may still lead to the old code.
            newest = msgspec.structs.replace(seen.revisions[-1], phase=RevisionPhase.PENDING, message=self._moving[app])
            return msgspec.structs.replace(seen, revisions=(*seen.revisions[:-1], newest))
        return seen

    async def changes(self) -> AsyncIterator[AppId]:
        while True:
            yield await self._changes.next()

    async def logs(
        self, app: AppId, *, replica: str = "", follow: bool = False, tail: int = 1000
    ) -> AsyncIterator[ReplicaLogLine]:
        async for line in (await self._current(app)).logs(app, replica=replica, follow=follow, tail=tail):
            yield line

    async def _current(self, app: AppId) -> KnativeBackend:
        with contextlib.suppress(BackendUnavailable):
            backend = await self._started(app.project)
            if backend.has(app) or not self._home.has(app):
                return backend
        return self._home

    async def _having(self, app: AppId) -> list[KnativeBackend]:
        try:
            return [self._home, await self._started(app.project)]
        except BackendUnavailable as error:
            if not isinstance(error.__cause__, ApiError):
                raise NotNow(str(error)) from error
            return [self._home]  # The namespace is gone, or was never set up.

    async def _ready(self, project: str) -> KnativeBackend:
        try:
            if problem := await self._namespaces.problem(project):
                raise NotNow(problem)
            return await self._started(project)
        except (BackendUnavailable, Unreachable) as error:
            raise NotNow(str(error)) from error

    async def _started(self, project: str) -> KnativeBackend:
        if project not in self._backends:
            self._backends[project] = self._backend(self._namespaces.name(project))
        backend = self._backends[project]
        if project not in self._forwarding:
            await backend.start()
        if project not in self._forwarding:  # Another caller may have been first.
            self._forwarding[project] = supervise("project apps", partial(self._forward, backend))
        return backend

    async def _forward(self, backend: KnativeBackend) -> None:
        async for app in backend.changes():
            self._changes.add(app)


def _with_bucket_key(revision: Revision, keys: PodKeys) -> Revision:
    """It is no part of a revision's hash, because it depends on the namespace."""
    app, template = revision.app, copy.deepcopy(revision.template)
    keys.give(
        template["spec"], Holder(Workload("app", app.org, app.project, app.domain, app.name, revision.credential))
    )
    for container in template["spec"]["containers"]:
        part = "command" if container.get("command") else "args"
        if (container.get(part) or [""])[0] == "fserve":
            container[part] = [*in_place_of_a0(Path(bucket_proxy.__file__)), *container[part]]
    others = tuple(_with_bucket_key(each, keys) for each in revision.others)
    fallback = revision.fallback and _with_bucket_key(revision.fallback, keys)
    return msgspec.structs.replace(revision, template=template, others=others, fallback=fallback)


def _is_ready(seen: Observation) -> bool:
    return bool(seen.revisions) and seen.revisions[-1].phase is RevisionPhase.READY
