"""Detects another executor working in the same namespace."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import json
import re
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import structlog
from prometheus_client import Gauge

from wingbeat.kubernetes import FLYTE_LEASE, ApiError, Client, Unreachable, list_page, list_pages
from wingbeat.kubernetes.election import LEASES, is_pinned
from wingbeat.resources.taskaction import ACTION_TYPE_CONDITION, LABEL_TERMINATION_STATUS
from wingbeat.settings.model import Settings
from wingbeat.stores.kubernetes import TASKACTIONS

log = structlog.get_logger("wingbeat.cluster")

WRITERS = Gauge("wingbeat_foreign_writers", "Other programs that write the status of unfinished TaskActions.")
UNFINISHED = f"!{LABEL_TERMINATION_STATUS}"
_CLIENT_GO = re.compile(r".+_[0-9a-f-]{36}")
CHECK_SECONDS = 15.0
RETRY_SECONDS = 2.0
SAMPLE = 20
"""Another executor writes to all TaskActions, so a few reveal it."""
_EVER = dt.datetime.min.replace(tzinfo=dt.UTC)
_ELECT = (
    "so both executors would run every task. Set `executor: {leaderElect: true}` in Flyte's configuration, grant it "
    "get, create and update on leases, and restart it"
)

Conflict = Callable[[Client, Settings], Awaitable[str]]


async def find(client: Client, path: str) -> Any:
    """The object, or None."""
    try:
        return json.loads(await client.request("GET", path))
    except ApiError as error:
        if error.status != 404:
            raise
        return None


async def find_all(client: Client, path: str, labels: str = "") -> list[Any]:
    """Empty if the cluster does not have this resource."""
    try:
        return [
            json.loads(bytes(each)) async for page in list_pages(client, path, labels=labels) for each in page.items
        ]
    except ApiError as error:
        if error.status != 404:
            raise
        return []


async def find_conflict(check: Conflict, client: Client, settings: Settings, *, wait: bool) -> str:
    """With `wait`, an outage of the API server is waited out; otherwise it counts as no conflict."""
    while True:
        try:
            return await check(client, settings)
        except Unreachable as error:
            if not wait:
                return ""
            log.warning("waiting for the API server", error=str(error))
            await asyncio.sleep(RETRY_SECONDS)


async def controller_conflict(client: Client, settings: Settings) -> str:
    """Why `wingbeat controller` must not run in its namespace, or "". Raises Unreachable."""
    namespace = settings.namespace
    if settings.flyte_config and not settings.imported.leader_elect:
        return f"Flyte's configuration in {settings.flyte_config} has no leader election, {_ELECT}"
    with contextlib.suppress(ApiError):
        if not settings.lease or await find(client, LEASES.path(namespace, FLYTE_LEASE)):
            return ""
        page = await list_page(client, TASKACTIONS.path(namespace), limit=SAMPLE)
        if writers := {name for each in page.items for name in _writers(json.loads(bytes(each)), _EVER)}:
            names = ", ".join(sorted(writers))
            return f"{names} has reconciled TaskActions in namespace {namespace} without the leader lease, {_ELECT}"
    return ""


async def serve_conflict(client: Client, settings: Settings) -> str:
    """Why `wingbeat serve` must not run in its namespace, or "". Raises Unreachable."""
    namespace = settings.namespace
    with contextlib.suppress(ApiError):
        lease = await find(client, LEASES.path(namespace, FLYTE_LEASE))
        if lease and (_CLIENT_GO.fullmatch(lease["spec"].get("holderIdentity") or "") or is_pinned(lease["spec"])):
            return (
                f"namespace {namespace} belongs to a Flyte installation; give `wingbeat serve` its own. If Flyte has "
                f"been removed: kubectl delete lease {FLYTE_LEASE} -n {namespace}"
            )
        path = TASKACTIONS.path(namespace)
        if settings.database_actions and (await list_page(client, path, labels=UNFINISHED, limit=1)).items:
            return (
                f"namespace {namespace} has unfinished TaskActions, which --database-actions would abandon. If they "
                "are Flyte's, give `wingbeat serve` its own --namespace. Otherwise let them finish without that "
                "option: `wingbeat manifests --crd`, or the chart value databaseActions=false"
            )
    return ""


async def watch_writers(client: Client, namespace: str) -> None:
    since = dt.datetime.now(dt.UTC)
    known: set[str] = set()
    while True:
        await asyncio.sleep(CHECK_SECONDS)
        with contextlib.suppress(Unreachable):
            page = await list_page(client, TASKACTIONS.path(namespace), labels=UNFINISHED, limit=SAMPLE)
            writers = {name for each in page.items for name in _writers(json.loads(bytes(each)), since)}
            WRITERS.set(len(writers))
            if writers - known:
                log.error(
                    "another executor is reconciling these TaskActions, so tasks may hang or run twice. Beside Flyte, "
                    "`serve` needs --database-actions, and `controller` needs Flyte's executor.leaderElect",
                    writers=sorted(writers),
                    namespace=namespace,
                )
            known = writers


def _writers(action: Any, since: dt.datetime) -> Iterator[str]:
    if action["spec"].get("actionType") == ACTION_TYPE_CONDITION:
        return  # Flyte's control plane writes signals into their status.
    for entry in action["metadata"].get("managedFields") or []:
        foreign = entry.get("subresource") == "status" and not entry.get("manager", "").startswith("wingbeat")
        if foreign and "time" in entry and dt.datetime.fromisoformat(entry["time"]) > since:
            yield entry.get("manager", "")
