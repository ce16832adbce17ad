"""Reads the records of observed tasks."""

from __future__ import annotations

import contextlib

from cachetools import LRUCache

from wingbeat.control.data.taskactions import shard_key
from wingbeat.execution.paths import BadOutputBase, output_prefix
from wingbeat.resources import ActionId, ActionRecord
from wingbeat.resources.observation import OBSERVATION_FILE, Observation, parse_observation
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage
from wingbeat.storage.protocol import StorageRefusal

RECORD_BYTES = 4 << 20
_REMEMBERED_PATHS = 500_000


class Observations:
    """`namespace` is that of the TaskActions, which is part of where their outputs go. It remembers the records of
    ended actions, which do not change. Its methods raise StorageUnavailable."""

    def __init__(self, storage: Storage, namespace: str) -> None:
        self._storage, self._namespace = storage, namespace
        self._known: LRUCache[str, Observation] = LRUCache(_REMEMBERED_PATHS, lambda each: 10 + len(each.files))

    async def of(self, task: ActionRecord) -> Observation | None:
        """That of its own processes, without its calls. None unless it is complete."""
        if (found := self._known.get(key := f"{task.id} {task.revision}")) is None:
            found = parse_observation(await self.read(task, OBSERVATION_FILE))
            if found is None or found.problem:
                return None
            if task.phase.terminal:
                self._known[key] = found
        return found

    async def read(self, task: ActionRecord, name: str) -> bytes:
        """A file beside the folders of its attempts; empty if there is none."""
        try:
            return await self._storage.get(
                f"{self.folder_of(task.id, task.run_output_base)}/{name}", limit=RECORD_BYTES
            )
        except (ObjectMissing, OutsideStorage, StorageRefusal, ValueError):
            return b""

    def folder_of(self, task: ActionId, run_output_base: str) -> str:
        """That of a task's attempts."""
        with contextlib.suppress(BadOutputBase):
            first_attempt = output_prefix(
                run_output_base,
                namespace=self._namespace,
                object_name=shard_key(task, run_output_base) or task.object_name,
                action=task.action,
                attempt=1,
                root=self._storage.base_uri,
            )
            return first_attempt.rpartition("/")[0]
        return ""
