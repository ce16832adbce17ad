"""Building TaskActions, with their records: of a new run, and of a child that a running parent asks for."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from typing import Any

from flyteidl2.core.tasks_pb2 import TaskTemplate
from flyteidl2.task.run_pb2 import CacheLookupScope

from wingbeat.control.data.blobs import inputs_path
from wingbeat.control.settings import ControlSettings
from wingbeat.images.resolve import BUILDER
from wingbeat.plugins.attempt.pods import pod_of
from wingbeat.plugins.common.defaults import ANNOTATION_TASK_DEFAULTS, resource_caps, task_defaults
from wingbeat.resources import (
    ROOT_ACTION,
    ActionId,
    ActionRecord,
    ActionType,
    ObjectMeta,
    OwnerReference,
    TaskAction,
    TaskActionSpec,
    TaskId,
)
from wingbeat.resources.taskaction import (
    ACTION_TYPE_CONDITION,
    ACTION_TYPE_TASK,
    ANNOTATION_ABORT_REASON,
    ANNOTATION_ABORTED_BY,
    ANNOTATION_AWAITS,
    ANNOTATION_CACHE_INPUTS,
    ANNOTATION_CACHE_OVERWRITE,
    ANNOTATION_CACHE_SCOPE,
    ANNOTATION_DEPTH,
    ANNOTATION_LIMITED_QUEUES,
    ANNOTATION_QUEUE,
    ANNOTATION_RAW_DATA_PREFIX,
    ANNOTATION_RECOVER_AFTER,
    ANNOTATION_RECOVER_DOUBT,
    ANNOTATION_RECOVER_FROM,
    ANNOTATION_RESOURCE_QUEUE,
    ANNOTATION_RUN_LIMIT,
    ANNOTATION_RUN_QUEUE,
    ANNOTATION_RUN_START_TIME,
    ANNOTATION_SECRET_VERSIONS,
    ANNOTATION_SERIAL_TRIGGER,
    ANNOTATION_SERVICE_ACCOUNT,
    ANNOTATION_SHARD_KEY,
    ANNOTATION_USER,
    FINALIZER,
    LABEL_ACTION,
    LABEL_ACTION_TYPE,
    LABEL_COMPLETED_TIME,
    LABEL_DOMAIN,
    LABEL_IS_ROOT,
    LABEL_ORG,
    LABEL_PROJECT,
    LABEL_RUN,
    LABEL_TERMINATION_STATUS,
)
from wingbeat.sdk.runtime.queues import own_queue

WAITING_TO_BE_SCHEDULED = "waiting to be scheduled"
SCOPE_GLOBAL = "GLOBAL"
SCOPE_PROJECT_DOMAIN = "PROJECT_DOMAIN"

_NOT_INHERITED = (
    ANNOTATION_ABORT_REASON,
    ANNOTATION_ABORTED_BY,
    ANNOTATION_RECOVER_FROM,
    ANNOTATION_SERIAL_TRIGGER,
    ANNOTATION_AWAITS,
    ANNOTATION_CACHE_INPUTS,
    ANNOTATION_SECRET_VERSIONS,
    ANNOTATION_LIMITED_QUEUES,
    LABEL_TERMINATION_STATUS,
    LABEL_COMPLETED_TIME,
)


def identity_labels(id: ActionId, action_type: str, *, root: bool) -> dict[str, str]:
    labels = {
        LABEL_ORG: id.org,
        LABEL_PROJECT: id.project,
        LABEL_DOMAIN: id.domain,
        LABEL_RUN: id.run,
        LABEL_ACTION: id.action,
        LABEL_ACTION_TYPE: action_type,
    }
    return labels | {LABEL_IS_ROOT: "true" if root else "false"}


def run_annotations(
    run_spec: Any, settings: ControlSettings, start: dt.datetime, *, recover_from: str = "", user: str = ""
) -> dict[str, str]:
    """What the run specification says that the custom resource has no field for."""
    annotations = dict(run_spec.annotations.values)
    for name in (
        ANNOTATION_TASK_DEFAULTS,
        ANNOTATION_USER,
        ANNOTATION_SERIAL_TRIGGER,
        ANNOTATION_SHARD_KEY,
        ANNOTATION_AWAITS,
        ANNOTATION_RESOURCE_QUEUE,
        ANNOTATION_RUN_QUEUE,
        ANNOTATION_LIMITED_QUEUES,
        ANNOTATION_RECOVER_FROM,
        ANNOTATION_RECOVER_AFTER,
        ANNOTATION_RECOVER_DOUBT,
        ANNOTATION_CACHE_INPUTS,
        ANNOTATION_SECRET_VERSIONS,
    ):
        annotations.pop(name, None)  # set only by the server
    if user:
        annotations[ANNOTATION_USER] = user
    annotations[ANNOTATION_DEPTH] = "0"
    if run_spec.queue:
        annotations[ANNOTATION_QUEUE] = run_spec.queue
    elif settings.resource_queue:
        annotations[ANNOTATION_RESOURCE_QUEUE] = settings.resource_queue
    if run_spec.max_action_concurrency > 0:
        annotations[ANNOTATION_RUN_LIMIT] = str(run_spec.max_action_concurrency)
    if account := run_spec.security_context.run_as.k8s_service_account:
        annotations[ANNOTATION_SERVICE_ACCOUNT] = account
    if recover_from:
        annotations[ANNOTATION_RECOVER_FROM] = recover_from
    annotations[ANNOTATION_RUN_START_TIME] = start.isoformat()
    if run_spec.overwrite_cache or run_spec.cache_config.overwrite_cache:
        annotations[ANNOTATION_CACHE_OVERWRITE] = "true"
    scope = run_spec.cache_config.cache_lookup_scope
    if scope == CacheLookupScope.CACHE_LOOKUP_SCOPE_GLOBAL:
        annotations[ANNOTATION_CACHE_SCOPE] = SCOPE_GLOBAL
    elif scope == CacheLookupScope.CACHE_LOOKUP_SCOPE_PROJECT_DOMAIN:
        annotations[ANNOTATION_CACHE_SCOPE] = SCOPE_PROJECT_DOMAIN
    prefix = run_spec.raw_data_storage.raw_data_prefix or settings.raw_data_prefix
    if prefix:
        annotations[ANNOTATION_RAW_DATA_PREFIX] = prefix
    return annotations


def _as_the_run_wants(template: Any, annotations: Mapping[str, str]) -> bytes:
    """The template, with the run's task defaults, caps and service account."""
    template = resource_caps(annotations).apply(task_defaults(annotations).apply(template))
    if account := annotations.get(ANNOTATION_SERVICE_ACCOUNT):
        own, template = template, TaskTemplate()
        template.CopyFrom(own)
        template.security_context.run_as.k8s_service_account = account
    return bytes(template.SerializeToString(deterministic=True))


def _with_queue(annotations: dict[str, str], template: Any, named: str = "") -> dict[str, str]:
    """A queue that was named is inherited. The resource queue is not: each task gets it by its own request."""
    if named:
        return {k: v for k, v in annotations.items() if k != ANNOTATION_RESOURCE_QUEUE} | {ANNOTATION_QUEUE: named}
    if not (queue := annotations.get(ANNOTATION_RESOURCE_QUEUE)):
        return annotations
    if (pod := pod_of(template)).requests_resources and pod.container.image != BUILDER:
        return annotations | {ANNOTATION_QUEUE: queue}
    return {k: v for k, v in annotations.items() if k != ANNOTATION_QUEUE}


def named_queue(request: Any) -> str:
    """The queue that an `actions.Action` names for its task, if any."""
    return request.task.queue or own_queue(request.task.spec.task_template)


def shard_key(id: ActionId, run_output_base: str) -> str:
    """What all actions of the run hash in place of their own names; empty in a bucket.

    Shards spread the load on a bucket. In a folder, each further one only repeats the run's parent folders."""
    return id.run_id.action(ROOT_ACTION).object_name if run_output_base.startswith("/") else ""


def root_action(
    id: ActionId,
    *,
    template: Any,
    short_name: str,
    run_spec: Any,
    annotations: dict[str, str],
    input_uri: str,
    run_output_base: str,
    cache_key: str,
) -> TaskAction:
    labels = dict(run_spec.labels.values) | identity_labels(id, ACTION_TYPE_TASK, root=True)
    annotations = _with_queue(annotations, template)
    if key := shard_key(id, run_output_base):
        annotations = {**annotations, ANNOTATION_SHARD_KEY: key}
    return TaskAction(
        metadata=ObjectMeta(name=id.object_name, labels=labels, annotations=annotations, finalizers=[FINALIZER]),
        spec=TaskActionSpec(
            run_name=id.run,
            project=id.project,
            domain=id.domain,
            action_name=id.action,
            action_type=ACTION_TYPE_TASK,
            input_uri=input_uri,
            run_output_base=run_output_base,
            cache_key=cache_key,
            task_type=template.type,
            short_name=short_name,
            task_template=_as_the_run_wants(template, annotations),
            env_vars={pair.key: pair.value for pair in run_spec.envs.values},
            interruptible=run_spec.interruptible.value if run_spec.HasField("interruptible") else None,
        ),
    )


def child_action(id: ActionId, parent: TaskAction, request: Any, *, recover_from: str = "") -> TaskAction:
    """`request` is an `actions.Action` with a task or a condition. What a run says for all of its actions comes from
    the parent: the request does not carry it."""
    condition = request.WhichOneof("spec") == "condition"
    action_type = ACTION_TYPE_CONDITION if condition else ACTION_TYPE_TASK
    labels = {k: v for k, v in parent.metadata.labels.items() if k not in _NOT_INHERITED}
    annotations = {k: v for k, v in parent.metadata.annotations.items() if k not in _NOT_INHERITED}
    annotations[ANNOTATION_DEPTH] = str(int(annotations.get(ANNOTATION_DEPTH, "0")) + 1)
    if recover_from:
        annotations[ANNOTATION_RECOVER_FROM] = recover_from
    if run_queue := annotations.pop(ANNOTATION_RUN_QUEUE, ""):
        annotations[ANNOTATION_QUEUE] = run_queue
    owner = OwnerReference(
        name=parent.metadata.name, uid=parent.metadata.uid, controller=True, block_owner_deletion=True
    )
    spec = TaskActionSpec(
        run_name=id.run,
        project=id.project,
        domain=id.domain,
        action_name=id.action,
        parent_action_name=parent.spec.action_name,
        action_type=action_type,
        input_uri=request.input_uri,
        run_output_base=request.run_output_base,
        env_vars=dict(parent.spec.env_vars),
        interruptible=parent.spec.interruptible,
        group=request.group,
    )
    if condition:
        spec.condition_spec = request.condition.SerializeToString(deterministic=True)
        spec.short_name = request.condition.name
    else:
        task_spec = request.task.spec
        annotations = _with_queue(annotations, task_spec.task_template, named_queue(request))
        spec.cache_key = request.task.cache_key.value
        spec.task_type = task_spec.task_template.type
        spec.short_name = task_spec.short_name or task_spec.task_template.id.name.rpartition(".")[2]
        spec.task_template = _as_the_run_wants(task_spec.task_template, annotations)
    return TaskAction(
        metadata=ObjectMeta(
            name=id.object_name,
            labels=labels | identity_labels(id, action_type, root=False),
            annotations=annotations,
            owner_references=[owner],
            # What the engine would add first, in a write of its own.
            finalizers=[FINALIZER],
        ),
        spec=spec,
    )


def child_record(id: ActionId, request: Any, task: TaskId | None, at: dt.datetime) -> ActionRecord:
    """The record of a task or a condition that was just asked for."""
    record = ActionRecord(
        id=id,
        parent=request.parent_action_name,
        group=request.group,
        created_at=at,
        updated_at=at,
        input_uri=inputs_path(request.input_uri),
        run_output_base=request.run_output_base,
        # Until the engine looks at it and knows better.
        wait_reason=WAITING_TO_BE_SCHEDULED,
    )
    if request.WhichOneof("spec") == "condition":
        record.action_type = ActionType.CONDITION
        record.name = request.condition.name
        return record
    task_spec = request.task.spec
    record.task = task
    record.task_type = task_spec.task_template.type
    record.name = task_spec.short_name or task_spec.task_template.id.name.rpartition(".")[2]
    record.environment = task_spec.environment.name
    return record
