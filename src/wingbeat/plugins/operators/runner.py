"""Detects the loss of a task's pod where the operator would report the job as running forever."""

from __future__ import annotations

import datetime as dt

from wingbeat.kubernetes import ApiError
from wingbeat.plugins.operators.kinds import failed
from wingbeat.plugins.pod import Cluster, Verdict, classify, decode_pod, primary_of
from wingbeat.plugins.pod.watch import PODS
from wingbeat.resources import ErrorKind


async def lost(name: str, cluster: Cluster, now: dt.datetime) -> Verdict | None:
    """The end of the launch if the pod `name` is terminating or gone."""
    pod = cluster.pods.cache.get(name)
    if pod is None:  # The watch of pods may be behind that of jobs.
        try:
            pod = decode_pod(await cluster.client.request("GET", PODS.path(cluster.namespace, name)))
        except ApiError as error:
            if error.status != 404:
                raise
            message = f"pod {name} no longer exists; it was deleted externally"
            return failed(message, code="ResourceDeletedExternally", kind=ErrorKind.SYSTEM)
    if pod.metadata.deletion_timestamp is None:
        return None
    return classify(pod, primary_of(pod), cluster.settings, now)
