"""The cluster's resource metrics API, which metrics-server serves."""

from __future__ import annotations

import datetime as dt

import msgspec

from wingbeat.kubernetes.client import Client, Resource

POD_METRICS = Resource("metrics.k8s.io", "v1beta1", "pods")


class _Named(msgspec.Struct):
    name: str


class _Usage(msgspec.Struct):
    cpu: str = "0"
    memory: str = "0"


class _Container(_Named):
    usage: _Usage


class PodUsage(msgspec.Struct):
    metadata: _Named
    timestamp: dt.datetime
    containers: list[_Container] | None = None


class _PodList(msgspec.Struct):
    items: list[PodUsage] | None = None


async def read_pod_metrics(client: Client, namespace: str, seconds: float, *, labels: str = "") -> list[PodUsage]:
    """Waits for `seconds` at most. Raises ApiError, Unreachable, msgspec.DecodeError."""
    query = {"labelSelector": labels} if labels else None
    body = await client.request("GET", POD_METRICS.path(namespace), query=query, timeout=seconds)
    return msgspec.json.decode(body, type=_PodList).items or []
