"""One attempt of one action, and the task template that a row of a table changes."""

from __future__ import annotations

import datetime as dt
from typing import Any

from flyteidl2.core import tasks_pb2

from wingbeat.execution import Contract, TaskExecutionContext, attempt_paths
from wingbeat.resources import ObjectMeta, TaskAction, TaskActionSpec

NOW = dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC)
CONTRACT = Contract(endpoint="http://wingbeat.flyte:8090")


def template(**fields: Any) -> Any:
    result = tasks_pb2.TaskTemplate(type="python")
    result.id.project, result.id.domain, result.id.name, result.id.version = "tp", "td", "env.main", "v1"
    result.container.image = "example/image:1"
    result.container.args.extend(["a0", "--outputs-path", "{{.outputPrefix}}", "--run-name", "{{.runName}}"])
    for name, value in fields.items():
        setattr(result, name, value)
    return result


def context(
    task: Any, *, attempt: int = 1, generation: int | None = None, state: dict[str, Any] | None = None, **spec: Any
) -> TaskExecutionContext:
    action = TaskAction(
        metadata=ObjectMeta(name="r1-a0", namespace="flyte", uid="uid-1", labels={"team": "x"}, annotations={"n": "1"}),
        spec=TaskActionSpec(
            run_name="r1",
            project="p",
            domain="d",
            action_name="a0",
            task_type=task.type,
            task_template=task.SerializeToString(),
            input_uri="s3://b/in/inputs.pb",
            run_output_base="s3://b/runs/r1",
            **spec,
        ),
    )
    action.status.attempts = attempt
    return TaskExecutionContext(
        action=action,
        template=task,
        attempt=attempt,
        generation=attempt - 1 if generation is None else generation,
        max_attempts=3,
        input_uri=action.spec.input_uri,
        paths=attempt_paths(
            action.id,
            base=action.spec.run_output_base,
            namespace="flyte",
            attempt=attempt,
            raw_data_prefix="s3://b/raw",
        ),
        run_start_time=NOW,
        environment=dict(action.spec.env_vars),
        state=state,
        now=NOW,
    )
