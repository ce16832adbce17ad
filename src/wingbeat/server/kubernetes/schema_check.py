"""Warns at start if the cluster's TaskActions have spec fields that Wingbeat does not know."""

from __future__ import annotations

import json

import structlog

from wingbeat.kubernetes import ApiError, Client, Unreachable
from wingbeat.resources.crd import GROUP, VERSION
from wingbeat.resources.taskaction import KIND
from wingbeat.resources.unknown_fields import REMEDY, described, unknown_in_schema

log = structlog.get_logger("wingbeat.cluster")

_SCHEMAS = f"/openapi/v3/apis/{GROUP}/{VERSION}"
"""Every service account may read it, whereas reading the CRD needs a ClusterRole."""
_NAME = ".".join([*reversed(GROUP.split(".")), VERSION, KIND])


async def warn_of_unknown_fields(client: Client) -> None:
    """A failure stops nothing, because each task with such a field is refused."""
    try:
        schema = json.loads(await client.request("GET", _SCHEMAS))["components"]["schemas"][_NAME]
    except (ApiError, Unreachable, ValueError, KeyError) as error:
        log.info("the schema of TaskActions was not compared", error=str(error))
        return
    if unknown := unknown_in_schema(schema):
        log.warning(f"the TaskAction CRD has {described(unknown)}; {REMEDY}")
