"""Tells the bucket proxy what the key of a pod may do."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from cachetools import TTLCache
from flyteidl2.app.app_definition_pb2 import Status
from flyteidl2.task.run_pb2 import RunSpec

from wingbeat.apps import AppId, records, specs
from wingbeat.auth.workloads import IsRunning
from wingbeat.database import Connection, Database, DatabaseUnavailable, get_record
from wingbeat.execution.credentials import Workload
from wingbeat.plugins.pod.bucket_keys import Holder, PodKeys
from wingbeat.resources import ROOT_ACTION, ActionId
from wingbeat.resources.grants import ANNOTATION_DATA_GRANT, DataGrant
from wingbeat.server.kubernetes.workloads import OUTAGE_SECONDS
from wingbeat.storage import StorageUnavailable
from wingbeat.storage.proxy.keys import AccessKey
from wingbeat.storage.proxy.scope import DataScope
from wingbeat.stores import Unavailable

PATIENCE_SECONDS = 0.25
"""The proxy asks about one key at a time, so a slow check would hold up every pod."""
REMEMBERED_KEYS = 20_000


class PodAccess:
    """A key opens its project's data and what was granted to its run or app, while its holder runs.

    While that cannot be checked, the last answer holds for `OUTAGE_SECONDS`, and a key without one has to wait.
    """

    def __init__(
        self, keys: PodKeys, database: Database, checks: Mapping[str, IsRunning], domains: Sequence[str]
    ) -> None:
        self._keys, self._database, self._checks, self._domains = keys, database, checks, tuple(domains)
        self._known: TTLCache[str, AccessKey | None] = TTLCache(REMEMBERED_KEYS, OUTAGE_SECONDS)
        self._checking: dict[str, asyncio.Task[None]] = {}

    async def find(self, key_id: str) -> AccessKey | None:
        """Raises StorageUnavailable."""
        if (holder := self._keys.holder(key_id)) is None:
            return None
        if key_id not in self._checking:
            self._checking[key_id] = task = asyncio.create_task(self._check(key_id, holder))
            await asyncio.wait([task], timeout=PATIENCE_SECONDS)
        if key_id not in self._known:
            raise StorageUnavailable("the key cannot be checked yet")
        return self._known[key_id]

    async def _check(self, key_id: str, holder: Holder) -> None:
        try:
            key = None
            if await self._is_running(holder.workload):
                granted = await self._database.read(lambda connection: _granted(connection, holder))
                key = AccessKey(self._keys.secret(holder), DataScope(holder.workload.project, self._domains, granted))
            self._known[key_id] = key
        except (Unavailable, DatabaseUnavailable):
            pass
        finally:
            del self._checking[key_id]

    async def _is_running(self, workload: Workload) -> bool:
        if await self._checks[workload.kind](workload):
            return True
        if workload.kind != "app":
            return False
        # The replicas of an app may still save their state while they end.
        record = await self._database.read(lambda connection: records.find(connection, _app_id(workload)))
        if record is None or record.status == Status.DEPLOYMENT_STATUS_STOPPED:
            return False
        return record.accepts(workload.launch) and (record.deleting or not record.running)


def _app_id(workload: Workload) -> AppId:
    return AppId(workload.org, workload.project, workload.domain, workload.name)


def _granted(connection: Connection, holder: Holder) -> tuple[str, ...]:
    """An app has the grants of all its revisions that get requests."""
    workload, grants = holder.workload, []
    if workload.kind == "app" and (app := records.find(connection, _app_id(workload))):
        shared = {share.revision for share in app.traffic}
        others = [each for each in records.revisions(connection, app.id) if each.number in shared] if shared else []
        grants = [specs.parse_meta(meta).labels for meta in (app.meta, *(each.meta for each in others))]
    elif holder.run:
        root = ActionId(workload.org, workload.project, workload.domain, holder.run, ROOT_ACTION)
        if record := get_record(connection, root):
            grants = [RunSpec.FromString(record.run_spec).annotations.values]
    return tuple(path for each in grants for path in DataGrant.decode(each.get(ANNOTATION_DATA_GRANT, "")).read)
