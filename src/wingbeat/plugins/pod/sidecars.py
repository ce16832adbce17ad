"""Pods whose other containers outlive the task."""

from __future__ import annotations

from typing import Any

from wingbeat.kubernetes import ApiError, Client
from wingbeat.kubernetes.client import MERGE
from wingbeat.plugins.pod.copilot import UPLOAD
from wingbeat.plugins.pod.launches import primary_of
from wingbeat.plugins.pod.pods import Pod
from wingbeat.plugins.pod.targets import PRIMARY, target
from wingbeat.plugins.pod.watch import PODS


def task_container(pod: Pod, template: Any) -> str:
    """The primary container. Pods adopted from Flyte's executor do not name it."""
    if PRIMARY in pod.metadata.annotations or len(pod.status.container_statuses) < 2:
        return primary_of(pod)
    return target(template, primary_of(pod)).primary


async def annotate(client: Client, namespace: str, pod: Pod, template: Any) -> None:
    """For a pod with sidecars: name the primary container for log readers, and start the upload once it has ended."""
    if len(pod.status.container_statuses) < 2:
        return
    wanted = {PRIMARY: task_container(pod, template)}
    if pod.uploader and pod.ended(wanted[PRIMARY]) and not pod.all_ended:
        wanted[UPLOAD] = "true"
    if wanted.keys() - pod.metadata.annotations.keys():
        body = {"metadata": {"uid": pod.metadata.uid, "annotations": wanted}}
        try:
            await client.request("PATCH", PODS.path(namespace, pod.metadata.name), body=body, content_type=MERGE)
        except ApiError as error:
            if error.status not in (404, 409):
                raise
