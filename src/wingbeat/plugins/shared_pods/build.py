"""A pod that many actions share, made of the one that the first of them would have had. Pure."""

from __future__ import annotations

import hashlib
from typing import Any

import msgspec

import wingbeat.sdk.worker
from wingbeat.execution import Contract, TaskExecutionContext
from wingbeat.execution.credentials import Workload
from wingbeat.logs.shared import TOKEN
from wingbeat.plugins.attempt.description import NOT_SHARED, describe
from wingbeat.plugins.attempt.replay import replay_variables
from wingbeat.plugins.common.references import escape
from wingbeat.plugins.common.secrets import secret_sources
from wingbeat.plugins.pod import (
    LABEL_ATTEMPT,
    LABEL_GENERATION,
    LABEL_MANAGED,
    LABEL_POOL,
    LABEL_SECRETS,
    Pod,
    label_value,
)
from wingbeat.plugins.pod.build import LABEL_RELAUNCHED
from wingbeat.plugins.pod.kueue import LABEL_PRIORITY, LABEL_QUEUE
from wingbeat.plugins.pod.pods import LABEL_ACTION
from wingbeat.plugins.pod.replay import ANNOTATION_HOOKS, ANNOTATION_VALUES_ONLY
from wingbeat.plugins.pod.targets import PRIMARY
from wingbeat.plugins.reusable.pool import Policy

Json = dict[str, Any]
PORT = 7461
CONTAINER = "worker"
SOURCE = wingbeat.sdk.worker.pod_source()
"""Goes into the pod as arguments: the image needs Python and `flyte`, as for every task."""
LABEL_ENVIRONMENT = "wingbeat.dev/environment"
"""Its name, for people."""
ANNOTATION_POLICY = "wingbeat.dev/reuse-policy"
ANNOTATION_ENDING = "wingbeat.dev/ends-for"
"""On pods that were deleted since actions in them could not be ended alone: the tokens of these."""
_OF_ACTIONS = {"run", "action", "task-name", LABEL_ATTEMPT, LABEL_GENERATION, LABEL_RELAUNCHED, LABEL_ACTION}
_KEPT = {"organization", "project", "domain", LABEL_MANAGED, LABEL_SECRETS, LABEL_QUEUE, LABEL_PRIORITY}


def shared_pod(
    body: Json,
    context: TaskExecutionContext,
    *,
    name: str,
    pool: str,
    policy: Policy,
    key_digest: str,
    contract: Contract | None = None,
) -> Json:
    """`body` is the pod of `context` alone. No action owns it, since it outlives them all: the engine deletes it, and
    without an engine it ends by itself."""
    about, spec = body["metadata"], body["spec"]
    of_action = context.action.metadata
    labels = {
        label: value
        for label, value in about["labels"].items()
        if label not in _OF_ACTIONS and (label in _KEPT or label not in of_action.labels)
    }
    dropped = {*of_action.annotations, ANNOTATION_HOOKS, ANNOTATION_VALUES_ONLY}
    annotations = {label: value for label, value in about["annotations"].items() if label not in dropped}
    container = next(each for each in spec["containers"] if each["name"] == annotations[PRIMARY])
    if container["name"].startswith(of_action.name or context.id.object_name):
        container["name"] = annotations[PRIMARY] = CONTAINER
    told = {"WINGBEAT_TOKEN": TOKEN, "WINGBEAT_WORKER_KEY": key_digest}
    if contract is not None and contract.signing_key:
        # It serves many runs, so its credential ends with the pod.
        holder = Workload("pod", context.id.org, context.id.project, context.id.domain, name)
        told["_U_EP_OVERRIDE"] = holder.endpoint(contract.endpoint, contract.signing_key)
    if contract is not None and replay_variables(context, contract):
        told |= {variable: escape(value) for variable, value in secret_sources(context.template).items()}
    container["env"] = [
        *(each for each in container["env"] if each["name"] not in {*NOT_SHARED, *told}),
        *({"name": variable, "value": value} for variable, value in told.items()),
        {"name": "WINGBEAT_WORKER_HOST", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
    ]
    container.pop("command", None)
    container["args"] = ["python3", "-c", *SOURCE, str(PORT), str(policy.concurrency)]
    # With the host's network, two on the same node would be in each other's way: the scheduler sees to it.
    container["ports"] = [*(container.get("ports") or []), {"name": "wingbeat", "containerPort": PORT}]
    metadata: Json = {
        "name": name,
        "namespace": about["namespace"],
        "labels": {
            **labels,
            LABEL_POOL: pool,
            LABEL_ENVIRONMENT: label_value(policy.name),
            LABEL_RELAUNCHED: "true",  # Flyte's executor looks for none of them
        },
        "annotations": {**annotations, ANNOTATION_POLICY: msgspec.json.encode(policy).decode()},
    }
    return {**body, "metadata": metadata}


def told_policy(pod: Pod) -> Policy:
    """What `shared_pod` has written into it."""
    try:
        return msgspec.json.decode(pod.metadata.annotations.get(ANNOTATION_POLICY, ""), type=Policy)
    except msgspec.MsgspecError:
        return Policy(name=pod.metadata.labels.get(LABEL_ENVIRONMENT, ""))


def command_line(context: TaskExecutionContext, namespace: str) -> list[str]:
    """The task's own, which a pod for it alone would have run."""
    return list(describe(context, Contract(""), namespace=namespace).argv)


def digest(*parts: Any) -> str:
    """Short, and the same for the same parts."""
    return hashlib.sha256(msgspec.json.encode(parts)).hexdigest()[:16]
