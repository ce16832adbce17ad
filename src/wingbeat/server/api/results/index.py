"""Copies the values of finished calls from the storage to the results table."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

import msgspec
import structlog
from flyteidl2.task.common_pb2 import Outputs
from google.protobuf.message import DecodeError

from wingbeat.concurrency.pacing import BATCH
from wingbeat.concurrency.readers import reading
from wingbeat.control.masking.messages import MessageMask
from wingbeat.control.masking.viewers import Viewers
from wingbeat.control.workflow.runs import outputs_uri
from wingbeat.database import Database, DatabaseUnavailable, get_record
from wingbeat.database.records import TOPIC
from wingbeat.database.results import TaskKey, add_results, pending_calls, requeue_with_other_mask, with_other_mask
from wingbeat.plugins.common.mask import Mask
from wingbeat.resources import ROOT_ACTION, ActionRecord, RunId
from wingbeat.sdk.recovery_keys import LABEL_COMMIT
from wingbeat.server.api.results import cells
from wingbeat.server.api.results.cells import Cells, cell_of, text_cell
from wingbeat.server.api.results.edits import Edits
from wingbeat.server.api.stored_values import read_small_objects, with_fire_time
from wingbeat.server.api.words import phase_class
from wingbeat.storage import Storage, StorageUnavailable

log = structlog.get_logger("wingbeat.results")

QUIET_SECONDS, MAX_DELAY = 5.0, 120.0
"""The background work waits until no action has changed for the first, but not longer than the second."""
SECONDS_PER_REQUEST = 1.0
SECONDS_PER_BATCH = 0.5
"""For describing edits, which reads code bundles."""


class ResultIndex:
    """Each finished call that ran gets exactly one row, whichever replicas add it and however often they are stopped.

    A step does no work for this. Calls are added when the server is quiet, or when their task's table is requested.
    Values are masked with all secrets of their project before they are stored, because viewers sort and filter them.
    When those secrets have changed, a request first removes its task's rows, which are then added again."""

    def __init__(self, db: Database, storage: Storage, edits: Edits, viewers: Viewers) -> None:
        self._db, self._storage, self._edits, self._viewers = db, storage, edits, viewers

    async def run(self) -> None:
        changed = asyncio.Event()
        changed.set()
        unsubscribe = self._db.subscribe(TOPIC, lambda _: changed.set())
        try:
            with reading():
                while True:
                    await _until_quiet(changed)
                    await self._add_all()
        finally:
            unsubscribe()

    async def _add_all(self) -> None:
        try:
            while await self._add_batch(None):
                pass
        except (DatabaseUnavailable, StorageUnavailable) as error:
            log.warning("the results table is not up to date; the next run or request tries again", error=str(error))

    async def catch_up(self, task: TaskKey) -> None:
        """Add the newest calls of a task, for a limited time. Raises StorageUnavailable and DatabaseUnavailable."""
        mask = self._viewers.digest_of(await self._viewers.mask_of_project(task[1]))
        while await self._db.read(lambda c: with_other_mask(c, task, mask)):
            await self._db.write(lambda c: requeue_with_other_mask(c, task, mask))
        deadline = time.monotonic() + SECONDS_PER_REQUEST
        while await self._add_batch(task) and time.monotonic() < deadline:
            pass

    async def _add_batch(self, task: TaskKey | None) -> bool:
        """False if there was nothing to add."""
        calls = await self._db.read(lambda c: pending_calls(c, task, BATCH))
        if not calls:
            return False
        projects = {call.id.project for call in calls}
        masks = {project: await self._viewers.mask_of_project(project) for project in projects}
        origins = await self._origins((call.id.run_id for call in calls), masks)
        calls = [call for call in calls if call.id.run_id in origins]
        uris = {uri for call in calls for uri in (call.input_uri, outputs_uri(call)) if uri}
        stored = await read_small_objects(self._storage, uris)

        def row(call: ActionRecord) -> Cells:
            mask = masks[call.id.project]
            values = _values(call, stored, MessageMask(mask, self._storage.base_uri) if mask else None)
            return _facts(call, *origins[call.id.run_id]) | values

        found = await asyncio.to_thread(lambda: [(call, row(call)) for call in calls])
        digests = {project: self._viewers.digest_of(mask) for project, mask in masks.items()}
        await self._db.write(partial(add_results, calls=found, masks=digests))
        return True

    async def _origins(
        self, runs: Iterable[RunId], masks: Mapping[str, Mask]
    ) -> dict[RunId, tuple[ActionRecord | None, str]]:
        """The root action and the edit of as many runs as there is time for."""
        deadline, found = time.monotonic() + SECONDS_PER_BATCH, {}
        for run in dict.fromkeys(runs):
            root = await self._db.read(partial(get_record, id=run.action(ROOT_ACTION)))
            found[run] = root, await self._edits.of(root, masks[run.project]) if root else ""
            if time.monotonic() > deadline:
                break
        return found


async def _until_quiet(changed: asyncio.Event) -> None:
    await changed.wait()
    deadline = time.monotonic() + MAX_DELAY
    while changed.is_set() and time.monotonic() < deadline:
        changed.clear()
        await asyncio.sleep(QUIET_SECONDS)


def _facts(call: ActionRecord, root: ActionRecord | None, edit: str) -> Cells:
    """A deployed task that the run called has code of its own, which the run's commit and edit do not describe."""
    assert call.ended_at is not None
    took = max(call.ended_at - (call.started_at or call.created_at), dt.timedelta())
    facts = {
        "run": call.id.run,
        "phase": phase_class(call.phase),
        "started": call.created_at,
        "duration": dt.timedelta(milliseconds=round(took.total_seconds() * 1000)),
    }
    if root and root.task and call.task and root.task.version == call.task.version:
        facts |= {"commit": root.labels.get(LABEL_COMMIT, ""), "edit": edit}
    return {name: cell for name, value in facts.items() if value != "" and (cell := cell_of(value))}


def _values(call: ActionRecord, stored: Mapping[str, bytes], mask: MessageMask | None) -> Cells:
    """The column `omitted` says what a row lacks."""
    found: Cells = {}
    omitted = []
    sides: list[tuple[str, str, Callable[[bytes], Any], Callable[[Any], Cells]]] = [
        ("inputs", call.input_uri, partial(with_fire_time, call), cells.input_cells),
        ("outputs", outputs_uri(call), Outputs.FromString, cells.output_cells),
    ]
    for side, uri, decode, flatten in sides:
        if not uri:
            continue
        values = None
        with contextlib.suppress(KeyError, DecodeError, msgspec.DecodeError, ValueError, OverflowError, RecursionError):
            message = decode(stored[uri])
            values = flatten(mask.message(message) if mask else message)
        if values is None:
            omitted.append(f"{side} that are too large, deleted or unreadable")
            continue
        if len(values) > cells.MAX_VALUES:
            values.popitem()
            omitted.append(f"{side} beyond {cells.MAX_VALUES} values")
        found |= values
    return found | {"omitted": text_cell("; ".join(omitted))} if omitted else found
