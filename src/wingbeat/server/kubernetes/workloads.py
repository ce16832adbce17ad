"""`serve --auth`: how long the credentials of pods are valid."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial

from wingbeat.apps import AppId, records
from wingbeat.auth.workloads import IsRunning
from wingbeat.database import Database
from wingbeat.execution.credentials import Workload
from wingbeat.kubernetes import ApiError, Client, Unreachable
from wingbeat.server.kubernetes.podlogs import PODS
from wingbeat.server.wiring import run_is_active
from wingbeat.stores import Unavailable

POD_CHECK_SECONDS = 5.0
OUTAGE_SECONDS = 900.0
"""While the API server is down, a pod's credential stays valid for this long after the pod was last seen."""


def workload_checks(
    database: Database, client: Client, namespace: str, project_namespace: Callable[[str], str] | None = None
) -> dict[str, IsRunning]:
    async def app(workload: Workload) -> bool:
        id = AppId(workload.org, workload.project, workload.domain, workload.name)
        record = await database.read(lambda c: records.find(c, id))
        return record is not None and record.running and not record.deleting and record.accepts(workload.launch)

    seen: dict[str, float] = {}
    """When each pod was last found, oldest first."""

    async def read_pod(workload: Workload) -> None:
        if project_namespace:
            try:
                path = PODS.path(project_namespace(workload.project), workload.name)
                await client.request("GET", path, timeout=POD_CHECK_SECONDS)
                return
            except ApiError as error:
                if error.status not in (403, 404):  # It may have started before its project had a namespace.
                    raise
        await client.request("GET", PODS.path(namespace, workload.name), timeout=POD_CHECK_SECONDS)

    async def pod(workload: Workload) -> bool:
        while seen and time.monotonic() - seen[oldest := next(iter(seen))] > OUTAGE_SECONDS:
            del seen[oldest]
        try:
            await read_pod(workload)
        except (ApiError, Unreachable) as error:
            if isinstance(error, ApiError) and error.status == 404:
                seen.pop(workload.name, None)
                return False
            if isinstance(error, Unreachable) and workload.name in seen:
                return True
            raise Unavailable(f"cannot check the credential of pod {workload.name}: {error}") from error
        seen.pop(workload.name, None)
        seen[workload.name] = time.monotonic()
        return True

    return {"run": partial(run_is_active, database), "app": app, "pod": pod}
