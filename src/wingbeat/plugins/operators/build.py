"""The object of one launch of a job. Pure: a context and settings in, an object out."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import msgspec
from flyteidl2.core import tasks_pb2

from wingbeat.execution import Contract, TaskExecutionContext
from wingbeat.plugins.common.defaults import ANNOTATION_TASK_DEFAULTS, task_defaults
from wingbeat.plugins.operators.kinds import Job, Json, Kind
from wingbeat.plugins.pod import (
    LABEL_ACTION,
    LABEL_ATTEMPT,
    LABEL_GENERATION,
    LABEL_HELPER,
    LABEL_MANAGED,
    PodSettings,
    Role,
    build_pod,
)
from wingbeat.plugins.pod.credentials import is_credential
from wingbeat.plugins.pod.patched import mask_output
from wingbeat.resources import ActionId, ObjectMeta

_NOBODYS = "shared"
_OF_ACTIONS = frozenset({"run", "action", LABEL_ATTEMPT, LABEL_GENERATION, LABEL_HELPER, LABEL_MANAGED})


class Built(NamedTuple):
    body: Json
    needs: list[Json]
    """What has to be there before it, as other jobs may want it too."""
    specs: list[Json]
    """Of the pods in all of these: secrets can be given to them."""


def build_job(
    kind: Kind,
    context: TaskExecutionContext,
    settings: PodSettings,
    contract: Contract,
    *,
    name: str,
    namespace: str,
    pod_template: Json | None = None,
    secrets_follow: bool = False,
    give_bucket_key: Callable[[Json, ActionId], None] = lambda spec, id: None,
) -> Built:
    """Raises PermanentPluginError for a task that cannot run so."""
    specs: list[Json] = []

    def pod(role: Role, seen: TaskExecutionContext = context) -> Json:
        return build_pod(
            seen,
            settings,
            contract,
            namespace=namespace,
            pod_template=pod_template,
            secrets_follow=secrets_follow,
            role=role,
        )

    def part(role: Role) -> Json:
        """Operators name and own their pods themselves."""
        body = pod(role)
        give_bucket_key(body["spec"], context.id)
        main = body["spec"]["containers"][0]
        has_secrets = context.template.security_context.secrets or any(map(is_credential, main["env"]))
        if has_secrets:
            mask_output(main, context.template)
        specs.append(body["spec"])
        about = body["metadata"]
        labels = {**about["labels"], LABEL_ACTION: context.action.metadata.uid}
        return {"metadata": {"labels": labels, "annotations": about["annotations"]}, "spec": body["spec"]}

    def shared_part(role: Role) -> Json:
        body = pod(role, _nobodys(context))
        for container in [*body["spec"]["containers"], *(body["spec"].get("initContainers") or [])]:
            container["env"] = [each for each in container["env"] if not is_credential(each)]
        specs.append(body["spec"])
        about = body["metadata"]
        labels = {key: value for key, value in about["labels"].items() if key not in _OF_ACTIONS}
        return {"metadata": {"labels": labels, "annotations": about["annotations"]}, "spec": body["spec"]}

    job = Job(
        name=name,
        run=context.id.run,
        template=context.template,
        max_attempts=context.max_attempts,
        pod=part,
        shared_pod=shared_part,
        defaults=task_defaults(context.action.metadata.annotations),
    )
    spec = kind.build(job)
    metadata = {**pod(Role(container=name))["metadata"], "name": name}
    metadata.pop("finalizers", None)  # Only pods are released.
    body = {"apiVersion": kind.resource.api_version, "kind": kind.kind, "metadata": metadata, "spec": spec}
    needs = [{**need, "metadata": {**need["metadata"], "namespace": namespace}} for need in job.needs]
    return Built(body, needs, specs)


def _nobodys(context: TaskExecutionContext) -> TaskExecutionContext:
    """The same task without what is different for each action and for each task of an environment."""
    template = tasks_pb2.TaskTemplate()
    template.CopyFrom(context.template)
    template.ClearField("id")
    action = context.action
    kept = {key: value for key, value in action.metadata.annotations.items() if key == ANNOTATION_TASK_DEFAULTS}
    spec = msgspec.structs.replace(action.spec, run_name=_NOBODYS, action_name=_NOBODYS, run_output_base="")
    return msgspec.structs.replace(
        context,
        action=msgspec.structs.replace(action, metadata=ObjectMeta(name=_NOBODYS, annotations=kept), spec=spec),
        template=template,
        attempt=1,
        generation=0,
        environment={},
    )
