"""TaskActions as the control plane creates them, and a plugin that does nothing."""

from __future__ import annotations

from flyteidl2.core import tasks_pb2

from wingbeat.engine import utc_now
from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins import Transition
from wingbeat.resources import ActionRecord, ObjectMeta, OwnerReference, PluginPhase, RunId, TaskAction, TaskActionSpec
from wingbeat.resources.taskaction import (
    ANNOTATION_DEPTH,
    FINALIZER,
    LABEL_ACTION,
    LABEL_DOMAIN,
    LABEL_ORG,
    LABEL_PROJECT,
    LABEL_RUN,
)


class Noop:
    """Accepted, running, done: three status writes."""

    id = "noop"
    task_types = ("python",)
    state_version = 1

    async def handle(self, context: TaskExecutionContext) -> Transition:
        if context.state is None:
            return Transition(phase=PluginPhase.QUEUED, reason="accepted", state={"v": 1, "token": "t"}, again=True)
        if "ran" not in context.state or context.depth == 0:
            return Transition(
                phase=PluginPhase.RUNNING,
                reason="running",
                state={**context.state, "ran": True},
                again=context.depth > 0,  # the parent of them all goes on
                logs_available=True,
            )
        return Transition(phase=PluginPhase.SUCCESS, output_uri=context.paths.prefix, logs_available=True)

    async def abort(self, context: TaskExecutionContext) -> None:
        return None

    async def finalize(self, context: TaskExecutionContext) -> None:
        return None


def template() -> bytes:
    """About as large as the SDK's for a small task."""
    message = tasks_pb2.TaskTemplate(type="python")
    message.id.name, message.id.version = "bench.noop", "v1"
    message.container.image = "any"
    message.container.args.extend(["a0", *(f"--option-{i}={'x' * 60}" for i in range(20))])
    return bytes(message.SerializeToString(deterministic=True))


TEMPLATE = template()


def action_of(run: RunId, name: str, parent: TaskAction | None = None) -> tuple[TaskAction, ActionRecord]:
    id = run.action(name)
    labels = {LABEL_ORG: id.org, LABEL_PROJECT: id.project, LABEL_DOMAIN: id.domain, LABEL_RUN: id.run}
    owners = []
    if parent is not None:
        owners = [OwnerReference(name=parent.metadata.name, uid=parent.metadata.uid, controller=True)]
    spec = TaskActionSpec(
        run_name=run.run,
        project=run.project,
        domain=run.domain,
        action_name=name,
        parent_action_name=parent.spec.action_name if parent else None,
        task_type="python",
        short_name="noop",
        task_template=TEMPLATE,
        input_uri=f"/bench/runs/{run.run}/{name}/inputs.pb",
        run_output_base=f"/bench/runs/{run.run}",
    )
    metadata = ObjectMeta(
        name=id.object_name,
        labels={**labels, LABEL_ACTION: name},
        annotations={ANNOTATION_DEPTH: "1" if parent else "0"},
        owner_references=owners,
        finalizers=[FINALIZER],  # as the control plane makes them
    )
    record = ActionRecord(
        id=id, parent=spec.parent_action_name or "", created_at=utc_now(), name="noop", task_type="python"
    )
    record.input_uri, record.run_output_base = spec.input_uri, spec.run_output_base
    return TaskAction(metadata=metadata, spec=spec), record
