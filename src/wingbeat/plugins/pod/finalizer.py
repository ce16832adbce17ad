"""The finalizer that keeps a deleted pod until its final status is recorded.

It has the name of Flyte's, which Flyte's executor and all our releases remove at the end of an attempt. So whichever
of them takes over releases the pod. `server/kubernetes/finalizers.py` removes it where no attempt will.
"""

from __future__ import annotations

from wingbeat.kubernetes import ApiError, Client
from wingbeat.kubernetes.client import STRATEGIC
from wingbeat.plugins.pod.build import FINALIZER
from wingbeat.plugins.pod.pods import Pod
from wingbeat.plugins.pod.watch import PODS

"""It changes one entry of the list, so it cannot conflict with others, such as Kueue."""


def holds(pod: Pod) -> bool:
    return FINALIZER in pod.metadata.finalizers


async def add(client: Client, namespace: str, pod: Pod) -> None:
    await _patch(client, namespace, pod, "finalizers")


async def remove(client: Client, namespace: str, pod: Pod) -> None:
    if holds(pod):
        await _patch(client, namespace, pod, "$deleteFromPrimitiveList/finalizers")


async def _patch(client: Client, namespace: str, pod: Pod, field: str) -> None:
    """Does nothing if the pod is gone, replaced by another of its name, or too late to be held."""
    body = {"metadata": {"uid": pod.metadata.uid, field: [FINALIZER]}}
    try:
        await client.request("PATCH", PODS.path(namespace, pod.metadata.name), body=body, content_type=STRATEGIC)
    except ApiError as error:
        if error.status not in (404, 409) and not (error.status == 422 and "metadata." in error.message):
            raise
