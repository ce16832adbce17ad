"""The identity of `wingbeat serve`: its namespace's UID. That is the same for all replicas, survives upgrades and a
reinstallation, and differs in another cluster."""

from __future__ import annotations

import asyncio
import json

import structlog

from wingbeat.kubernetes import ApiError, Client, Unreachable
from wingbeat.plugins.pod.owner import NAMESPACES
from wingbeat.server.ownership.claims import Home
from wingbeat.server.ownership.record import Owner

log = structlog.get_logger("wingbeat.cluster")

RETRY_SECONDS = 2.0


async def namespace_home(client: Client, namespace: str) -> Home:
    """An account that may not read its Namespace is identified by the name. Raises Unreachable."""
    by_name = f"name {namespace}"
    try:
        home = f"UID {json.loads(await client.request('GET', NAMESPACES.path(name=namespace)))['metadata']['uid']}"
    except ApiError as error:
        if error.status not in (403, 404):
            raise Unreachable(f"cannot read the Namespace {namespace}: {error}") from error
        log.warning("cannot read the Namespace, so one of this name in another cluster counts as this installation")
        home = by_name
    return Home(
        Owner(home=home, host=client.credentials.server, namespace=namespace),
        is_gone=lambda other: other.namespace == namespace and by_name in (home, other.home),
    )


async def wait_for_home(client: Client, namespace: str) -> Home:
    while True:
        try:
            return await namespace_home(client, namespace)
        except Unreachable as error:
            log.warning("waiting for the API server", error=str(error))
            await asyncio.sleep(RETRY_SECONDS)
