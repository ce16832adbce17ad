"""Describes what an attempt receives. A back end only renders this as a process, a pod or a job. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any

import msgspec
from flyteidl2.core.tasks_pb2 import Resources

from wingbeat.execution import Contract, TaskExecutionContext, render, task_environment
from wingbeat.execution.variables import argument_variables
from wingbeat.plugins.attempt.pods import pod_of
from wingbeat.plugins.attempt.replay import replay_variables
from wingbeat.plugins.common.defaults import task_defaults
from wingbeat.plugins.common.quantities import parse_quantity
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.sdk.replay.contract import LAUNCH_VARIABLE

_TASK_ID = {
    f"FLYTE_INTERNAL_{prefix}{field.upper()}": field
    for prefix in ("TASK_", "")
    for field in ("project", "domain", "name", "version")
}
ACTION_VARIABLES = ("ACTION_NAME", "RUN_NAME", "FLYTE_ATTEMPT_NUMBER", "FLYTE_INTERNAL_EXECUTION_ID", "_U_RUN_BASE")
"""What is of one action, not of the process."""
NOT_SHARED = frozenset(
    {*ACTION_VARIABLES, LAUNCH_VARIABLE, *(name for name, field in _TASK_ID.items() if field in ("name", "version"))}
)
"""The variables that a reusable worker must not inherit from the attempt that starts it."""


class Attempt(msgspec.Struct, frozen=True, kw_only=True):
    """All text is literal: a back end escapes it where necessary."""

    image: str
    command: tuple[str, ...]
    """Replaces the image's entry point, unless it is empty."""
    args: tuple[str, ...]
    variables: dict[str, str]
    """Defaults, overridden by the image's variables and then by each of the next three. Secrets override all."""
    task_variables: dict[str, str]
    run_variables: dict[str, str]
    contract_variables: dict[str, str]
    """The attempt's identity, and the server's endpoint with the credential."""
    secrets: tuple[Any, ...]
    """`core.Secret` messages, for `placement`."""
    cpus: float | None
    """The request; None without one."""
    memory: int
    """The request in bytes, or 0."""
    memory_limit: int
    gpus: int

    @property
    def argv(self) -> tuple[str, ...]:
        return (*self.command, *self.args)


def describe(
    context: TaskExecutionContext,
    contract: Contract,
    *,
    namespace: str,
    image_variables: Mapping[str, str] | None = None,
) -> Attempt:
    """Of a pod template, it describes the primary container. Raises PermanentPluginError for invalid resources."""
    template = context.template
    container = pod_of(template).container
    placeholders = argument_variables(context, namespace=namespace)
    requests = requests_of(container)
    base = context.action.spec.run_output_base
    environment = partial(task_environment, contract, context.id, run_output_base=base, attempt=context.attempt)
    own = {pair.key: pair.value for pair in container.env}
    variables = environment(task_variables={**(image_variables or {}), **own}, run_variables=context.environment)
    task = {name: getattr(template.id, field) for name, field in _TASK_ID.items()} if template.HasField("id") else {}
    task |= replay_variables(context, contract)
    return Attempt(
        image=container.image,
        command=tuple(render(container.command, placeholders)),
        args=tuple(render(container.args, placeholders)),
        variables=variables | task,
        task_variables=own,
        run_variables=context.environment,
        contract_variables=environment(task_variables={}, run_variables={}, defaults=False) | task,
        secrets=tuple(template.security_context.secrets),
        cpus=requests.get(Resources.CPU),
        memory=int(requests.get(Resources.MEMORY, 0)),
        memory_limit=_memory_limit(context, container),
        gpus=int(requests.get(Resources.GPU, 0)),
    )


def enforced_memory_limit(context: TaskExecutionContext) -> int:
    """The task's limit or else the project's maximum, in bytes; 0 without either."""
    return _memory_limit(context, pod_of(context.template).container)


def _memory_limit(context: TaskExecutionContext, container: Any) -> int:
    return memory_limit(container) or task_defaults(context.action.metadata.annotations).max_memory


def memory_limit(container: Any) -> int:
    """Bytes; 0 where the task sets none."""
    limits, requests = resources(container.resources.limits), resources(container.resources.requests)
    return int(limits.get(Resources.MEMORY, 0)) or int(requests.get(Resources.MEMORY, 0))


def requests_of(container: Any) -> dict[int, float]:
    """A limit without a request is also the request. Raises PermanentPluginError."""
    return resources(container.resources.limits) | resources(container.resources.requests)


def resources(entries: Any) -> dict[int, float]:
    result: dict[int, float] = {}
    for entry in entries:
        try:
            result[entry.name] = parse_quantity(entry.value)
        except ValueError as error:
            raise PermanentPluginError("BadTaskSpecification", f"resources: {error}") from error
    return result
