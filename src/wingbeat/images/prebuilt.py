"""Prebuilt images under Apptainer: each is pulled once, and Python tasks run in a container of its file."""

from __future__ import annotations

import asyncio
import json
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from wingbeat.images.containers import contents
from wingbeat.images.ondemand import OnDemand
from wingbeat.images.pull import digest_of_source
from wingbeat.images.store import SIF, EnvironmentMissing, EnvironmentStore
from wingbeat.machine import LaunchSpec
from wingbeat.plugins.attempt.pods import pod_of
from wingbeat.plugins.container import apptainer
from wingbeat.plugins.process import Pending, Place
from wingbeat.plugins.process.frameworks.ranks import REPORT_VARIABLE
from wingbeat.resources import ActionId

if TYPE_CHECKING:
    from wingbeat.images.jobs import BuildCommands


class PrebuiltImages:
    """See `plugins.container.apptainer.ImageFiles`."""

    def __init__(
        self, store: EnvironmentStore, builds: OnDemand, jobs: BuildCommands, *, interpreter: str, storage: str
    ) -> None:
        """`interpreter` starts Apptainer; `storage` is the folder of all data, or a URI."""
        self._store, self._builds, self._jobs = store, builds, jobs
        self._interpreter, self._storage = interpreter, storage

    def path(self, image: str) -> str:
        source = apptainer.source_of(image)
        return source if source.startswith("/") else str(self._store.directory(digest_of_source(source)) / SIF)

    async def find(self, id: ActionId, template: Any, token: str) -> Place | Pending:
        image = pod_of(template).container.image
        if not (source := apptainer.source_of(image)).startswith("/"):
            digest = digest_of_source(source)
            try:
                await asyncio.to_thread(self._acquire, digest, token)
            except EnvironmentMissing:
                job = await asyncio.to_thread(self._jobs.pull, source, digest, apptainer.program())
                self._builds.check(job, id)
                return self._builds.pending(job, id)
        within = partial(self._within, self.path(image), json.loads(template.config.get(apptainer.OPTIONS, "[]")))
        return Place(interpreter=self._interpreter, reason=f"image {image}: in an Apptainer container", within=within)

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
        await asyncio.to_thread(self._store.release, token)

    async def held(self) -> list[str]:
        return await asyncio.to_thread(self._store.holders)
