"""What the console's list of runs says beyond their records: failed children, and the images of builds."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt

from cachetools import LRUCache
from google.protobuf.message import DecodeError
from msgspec.structs import astuple

from wingbeat.control.data import images
from wingbeat.database import Connection, Database, RecordNotFound, Records
from wingbeat.images.build_run import read_request
from wingbeat.resources import DEFAULT_ORG, ROOT_ACTION, RunId
from wingbeat.server.api.failures import FAILED
from wingbeat.server.api.runs import Summary
from wingbeat.server.api.words import short
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage, StorageUnavailable

STORAGE_SECONDS = 2.0
"""The list must not wait longer for a bucket."""
_REMEMBERED_BUILDS = 2000
_REMEMBERED_RUNS = 5000
_FAILED_ACTIONS = f"SELECT COUNT(*) FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ? AND {FAILED}"
Run = tuple[RunId, dt.datetime]
"""With the time of its creation, because a pruned run's name can be used again."""


class RunDetails:
    """Adds to summaries of runs. It counts a run's failed actions and reads a build's inputs once, because the list is
    polled and a run may be large. It leaves out what it cannot read now."""

    def __init__(self, db: Database, records: Records, storage: Storage) -> None:
        self._db = db
        self._records = records
        self._storage = storage
        self._failed: LRUCache[Run, int] = LRUCache(_REMEMBERED_RUNS)
        self._images: LRUCache[Run, str] = LRUCache(_REMEMBERED_BUILDS)

    async def add_to(self, runs: list[Summary]) -> None:
        await self._add_failed_actions([run for run in runs if run["phase"] == "succeeded"])
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STORAGE_SECONDS):
                await asyncio.gather(*(self._add_image(run) for run in runs if run["task"] == images.TASK_NAME))

    async def _add_failed_actions(self, runs: list[Summary]) -> None:
        keys = [(_id(run), run["created"]) for run in runs]
        counts = {key: self._failed[key] for key in keys if key in self._failed}

        def read(c: Connection) -> dict[Run, int]:
            return {key: c.query(_FAILED_ACTIONS, astuple(key[0]))[0][0] for key in keys if key not in counts}

        counts |= await self._db.read(read)
        self._failed.update(counts)
        for run, key in zip(runs, keys, strict=True):
            run["failed_actions"] = counts[key]

    async def _add_image(self, run: Summary) -> None:
        key = _id(run), run["created"]
        if (image := self._images.get(key)) is None:
            try:
                root = await self._records.get(_id(run).action(ROOT_ACTION))
                image = short((await read_request(self._storage, root.input_uri)).name, 300)
            except StorageUnavailable:
                return
            except (RecordNotFound, ObjectMissing, OutsideStorage, DecodeError, ValueError):
                image = ""
            self._images[key] = image
        run["image"] = image


def _id(run: Summary) -> RunId:
    return RunId(DEFAULT_ORG, run["project"], run["domain"], run["run"])
