"""Gives a task more memory for each retry after `OOMKilled`. It opts in with variables, which Flyte ignores. Pure."""

from __future__ import annotations

import math
from functools import lru_cache
from typing import Any

import msgspec
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.plugins.attempt.description import memory_limit
from wingbeat.plugins.attempt.pods import pod_of
from wingbeat.plugins.common.defaults import edit_resources, resource_caps, task_defaults
from wingbeat.plugins.common.quantities import parse_quantity
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.resources import TaskAction

FACTOR = "WINGBEAT_OOM_RETRY_FACTOR"
CEILING = "WINGBEAT_OOM_RETRY_MAX_MEMORY"
_EXAMPLE = f'For example: env_vars={{"{FACTOR}": "2", "{CEILING}": "16Gi"}}'
_MIB = 2**20


class MemoryRetry(msgspec.Struct, frozen=True):
    limit: int
    """The task's own, in bytes."""
    factor: float
    ceiling: int

    def raised(self, amount: float, kills: int) -> int:
        for _ in range(kills):
            amount = max(amount, min(math.ceil(min(amount * self.factor, self.ceiling) / _MIB) * _MIB, self.ceiling))
        return int(amount)

    def apply(self, task: Any, kills: int) -> Any:
        """A copy of the `core.TaskTemplate` with its memory request and limit raised."""

        def edit(declared: dict[str, Any]) -> dict[str, Any]:
            for values in (declared.get("requests"), declared.get("limits")):
                if values and "memory" in values:
                    amount = self.raised(parse_quantity(str(values["memory"])), kills)
                    values["memory"] = str(amount) if amount % _MIB else f"{amount // _MIB}Mi"
            return declared

        template = TaskTemplate()
        template.CopyFrom(task)
        edit_resources(template, edit)
        return template


def memory_retry(action: TaskAction) -> MemoryRetry | None:
    """None unless the task or its run opts in. Raises ValueError for invalid settings."""
    run = action.spec.env_vars
    policy = _policy(action.spec.task_template, run.get(FACTOR), run.get(CEILING))
    annotations = action.metadata.annotations
    for maximum in (task_defaults(annotations).max_memory, resource_caps(annotations).max_memory):
        if policy and maximum:
            policy = msgspec.structs.replace(policy, ceiling=min(policy.ceiling, maximum))
    return policy


@lru_cache(maxsize=512)
def _policy(data: bytes, run_factor: str | None, run_ceiling: str | None) -> MemoryRetry | None:
    if run_factor is None and run_ceiling is None and b"WINGBEAT_OOM_RETRY_" not in data:
        return None
    template = TaskTemplate.FromString(data)
    container, task = pod_of(template).container, f"task {template.id.name}"
    own = {pair.key: pair.value for pair in container.env}
    factor, ceiling = run_factor or own.get(FACTOR, ""), run_ceiling or own.get(CEILING, "")
    if not (factor or ceiling):
        return None
    if not _number(factor) >= 1 or factor.strip()[-1].isalpha():
        raise ValueError(f"{task} needs a number of at least 1 in {FACTOR}, not {factor[:50]!r}. {_EXAMPLE}")
    if not _number(ceiling) >= _MIB:
        raise ValueError(f"{task} needs a size such as 512Mi or 16Gi in {CEILING}, not {ceiling[:50]!r}. {_EXAMPLE}")
    try:
        limit = memory_limit(container)
    except PermanentPluginError as error:
        raise ValueError(error.message) from error
    if not limit and FACTOR in own:
        raise ValueError(f'{task} sets {FACTOR}, but has no memory to start from: flyte.Resources(memory="1Gi")')
    return MemoryRetry(limit, _number(factor), int(_number(ceiling))) if limit else None


def _number(text: str) -> float:
    try:
        return parse_quantity(text.strip().removesuffix("B"))
    except ValueError:
        return math.nan
