"""Trying out a plugin without an engine: one attempt on a clock that only moves when the plugin waits."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from typing import Any

import msgspec
from flyteidl2.core.tasks_pb2 import TaskTemplate
from flyteidl2.task.common_pb2 import Inputs, Outputs

from wingbeat.execution import TaskExecutionContext, attempt_paths
from wingbeat.plugins.protocol import Plugin, Transition
from wingbeat.plugins.state import Current
from wingbeat.plugins.validation import validated
from wingbeat.resources import PluginPhase, TaskAction
from wingbeat.resources.taskaction import ObjectMeta, TaskActionSpec
from wingbeat.storage import Storage

START = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
_ENDS = (PluginPhase.SUCCESS, PluginPhase.RETRYABLE_FAILURE, PluginPhase.PERMANENT_FAILURE)


async def make_context(
    storage: Storage, template: TaskTemplate, inputs: Mapping[str, Any] | None = None, *, attempt: int = 1
) -> TaskExecutionContext:
    """Build the context of an attempt of a task with this template. `inputs` holds literals by name."""
    given = Inputs()
    for name, value in (inputs or {}).items():
        given.literals.add(name=name, value=value)
    action = TaskAction(
        metadata=ObjectMeta(name="r1-a0", uid="0a1b2c3d"),
        spec=TaskActionSpec(
            run_name="r1",
            project="p",
            domain="d",
            action_name="a0",
            task_type=template.type,
            task_template=template.SerializeToString(),
            run_output_base=storage.join("runs", "r1"),
        ),
    )
    context = TaskExecutionContext(
        action=action,
        template=template,
        attempt=attempt,
        generation=attempt - 1,
        max_attempts=attempt,
        input_uri=storage.join("runs", "r1", "inputs.pb"),
        paths=attempt_paths(
            action.id,
            base=action.spec.run_output_base,
            namespace="flyte",
            attempt=attempt,
            raw_data_prefix=storage.raw_data_prefix,
            root=storage.base_uri,
        ),
        run_start_time=START,
        environment={},
        now=START,
    )
    await storage.put(context.input_uri, given.SerializeToString())
    return context


async def drive(plugin: Plugin, context: TaskExecutionContext, *, most: int = 100) -> list[Transition]:
    """Call `handle` as the engine does, until the attempt ends or `most` times, and return the transitions. The clock
    advances by each `check_after`. Afterwards, the context holds the last state."""
    said, current = [], Current(plugin)
    for _ in range(most):
        transition = validated(plugin.id, await current.handle(context))
        said.append(transition)
        if transition.state is not None:
            # Through JSON, as it would be kept.
            context.state = msgspec.json.decode(msgspec.json.encode(transition.state))
        if transition.phase in _ENDS:
            await current.finalize(context)
            break
        if not transition.again:
            context.now += dt.timedelta(seconds=transition.check_after or 0.0)
    return said


async def read_outputs(storage: Storage, context: TaskExecutionContext) -> dict[str, Any]:
    """The literals that the attempt has written, by name."""
    outputs = Outputs.FromString(await storage.get(context.paths.outputs))
    return {named.name: named.value for named in outputs.literals}
