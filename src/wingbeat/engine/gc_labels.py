"""Labels terminal actions as finalized, which lets the garbage collector delete them.

Nothing waits for the labels, so they are written in batches. An action whose label was lost in a crash is finalized
again.
"""

from __future__ import annotations

import asyncio
import datetime as dt
from collections.abc import Callable
from itertools import islice

import structlog

from wingbeat.engine.collector import completed_time
from wingbeat.resources import ActionId, TaskAction
from wingbeat.resources.taskaction import LABEL_COMPLETED_TIME, LABEL_TERMINATION_STATUS
from wingbeat.stores import MetadataPatch, Store

log = structlog.get_logger("wingbeat.engine")

COALESCE_SECONDS = 0.05
AT_ONCE = 200
"""Labels of one write."""


class GcLabeler:
    def __init__(
        self, store: Store, *, written: Callable[[TaskAction], None], failed: Callable[[ActionId, bool], None]
    ) -> None:
        """`failed` is told of what is to be seen to again, and whether the outcome of its write is unknown."""
        self._store = store
        self._written = written
        self._failed = failed
        self._finished: dict[ActionId, tuple[TaskAction, MetadataPatch]] = {}
        self._task: asyncio.Task[None] | None = None

    def add(self, action: TaskAction, ended_at: dt.datetime) -> None:
        """Nothing is left to do for `action`: say so soon."""
        at = completed_time(ended_at)
        labels: dict[str, str | None] = {LABEL_TERMINATION_STATUS: "terminated", LABEL_COMPLETED_TIME: at}
        self._finished[action.id] = action, MetadataPatch(labels=labels)
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._soon(), name="labels of finished actions")

    async def close(self) -> None:
        """Write what is left."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        await self._write()

    async def _soon(self) -> None:
        while self._finished:
            await asyncio.sleep(COALESCE_SECONDS)
            await self._write()

    async def _write(self) -> None:
        while self._finished:
            some = dict(islice(self._finished.items(), AT_ONCE))
            for id in some:
                del self._finished[id]
            try:
                written = await self._store.patch_all(list(some.values()))
            except Exception as error:
                log.warning("finished actions not labelled yet", actions=len(some), error=str(error))
                for id in some:
                    self._failed(id, True)
                return
            for action in written:
                del some[action.id]
                self._written(action)
            for id in some:
                self._failed(id, False)
