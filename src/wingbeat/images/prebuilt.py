"""Prebuilt images: when they are pulled, and the containers in which Python tasks then run."""

from __future__ import annotations

import asyncio
import json
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from wingbeat.images.containers import Containers, contents
from wingbeat.images.ondemand import OnDemand
from wingbeat.images.pull import digest_of_version
from wingbeat.images.resolve import may_move
from wingbeat.images.store import APPTAINER, SIF, EnvironmentMissing, EnvironmentStore
from wingbeat.images.tags import MovingTags, Version
from wingbeat.machine import LaunchSpec
from wingbeat.plugins.attempt.pods import pod_of
from wingbeat.plugins.container import apptainer
from wingbeat.plugins.process import Pending, Place
from wingbeat.plugins.process.frameworks.ranks import REPORT_VARIABLE
from wingbeat.resources import ActionId

if TYPE_CHECKING:
    from wingbeat.images.jobs import BuildCommands


class PrebuiltImages:
    """See `plugins.container.pulling.Pulls`. No launch gets an image whose tag may move from before its run asked."""

    def __init__(
        self,
        store: EnvironmentStore,
        builds: OnDemand,
        jobs: BuildCommands,
        tags: MovingTags,
        *,
        interpreter: str,
        storage: str,
        containers: Containers | None = None,
    ) -> None:
        """`interpreter` starts Apptainer; `storage` is the folder of all data, or a URI. With `containers`, Python
        tasks run in those instead."""
        self._store, self._builds, self._jobs, self._tags = store, builds, jobs, tags
        self._interpreter, self._storage, self._containers = interpreter, storage, containers

    async def find(self, id: ActionId, template: Any, token: str) -> Place | Pending:
        image, containers = pod_of(template).container.image, self._containers
        pulled = await self.pull(containers.engine if containers else APPTAINER, image, id, token)
        if isinstance(pulled, Pending):
            return pulled
        if containers:
            return containers.place(pulled, f"image {image}: in a {containers.engine} container")
        within = partial(self._within, pulled, json.loads(template.config.get(apptainer.OPTIONS, "[]")))
        return Place(interpreter=self._interpreter, reason=f"image {image}: in an Apptainer container", within=within)

    async def pull(self, engine: str, image: str, id: ActionId, token: str) -> str | Pending:
        if engine == APPTAINER:
            return await self._file(apptainer.source_of(image), id, token)
        if engine not in ("podman", "docker") or not may_move(image):
            return image
        version = self._tags.version(engine, image, id)
        return version if isinstance(version, Pending) else version.reference

    async def _file(self, source: str, id: ActionId, token: str) -> str | Pending:
        if source.startswith("/"):
            return source
        version = self._tags.version(APPTAINER, source, id) if may_move(source) else Version(source)
        if isinstance(version, Pending):
            return version
        digest = digest_of_version(version)
        try:
            await asyncio.to_thread(self._acquire, digest, token)
        except EnvironmentMissing:
            job = await asyncio.to_thread(self._jobs.pull, source, version, apptainer.program())
            self._builds.check(job, id)
            return self._builds.pending(job, id)
        return str(self._store.directory(digest) / SIF)

    def _acquire(self, digest: str, token: str) -> None:
        """Raises EnvironmentMissing, also for an image whose file was purged or truncated."""
        pulled, file = self._store.acquire(digest, token), self._store.directory(digest) / SIF
        if not file.is_file() or file.stat().st_size != pulled.size:
            self._store.invalidate(pulled, f"file {file} is missing or has changed")
            self._store.release(token, digest)
            raise EnvironmentMissing(f"pulled image {digest} is damaged")

    def _within(self, file: str, options: list[str], spec: LaunchSpec) -> LaunchSpec:
        """Its processes stay below the launch and in its cgroup, so limits and usage are those of any task."""
        inside = contents(spec, self._storage)
        argv = apptainer.words(
            self._interpreter,
            file,
            inside.argv,
            variables=inside.names,
            literal=inside.literal,
            volumes=inside.volumes,
            options=options,
            socket=f"${REPORT_VARIABLE}" if REPORT_VARIABLE in spec.env else spec.socket,
        )
        return msgspec.structs.replace(spec, argv=tuple(argv), env=inside.env)

    async def release(self, token: str) -> None:
        if self._store.leased:
            await asyncio.to_thread(self._store.release, token)

    async def held(self) -> list[str]:
        return await asyncio.to_thread(self._store.holders)
