"""Caps the resource requests of a run at what its project can get of the machine.

A task may compute something else with less, so the results of a capped run count only for runs with the same caps.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from flyteidl2.core.tasks_pb2 import Resources, TaskTemplate
from flyteidl2.task.run_pb2 import RunSpec

from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.attempt.description import resources
from wingbeat.plugins.attempt.pods import pod_of
from wingbeat.plugins.common.defaults import resource_caps, task_defaults
from wingbeat.resources.caps import ANNOTATION_CAPS, LABEL_CAP_RESOURCES
from wingbeat.scheduling.budget import Budget
from wingbeat.scheduling.usage import count, size

_KINDS: dict[int, str] = {Resources.CPU: "cpu", Resources.MEMORY: "memory", Resources.GPU: "gpu"}


def set_caps(run_spec: RunSpec, machine: Budget | None, project: str) -> list[str]:
    """Annotate a new run that has the label. Returns the run's warnings. Raises InvalidRequest."""
    annotations = run_spec.annotations.values
    if ANNOTATION_CAPS in annotations:  # A rerun sends that of the earlier run.
        del annotations[ANNOTATION_CAPS]
    wanted = run_spec.labels.values.get(LABEL_CAP_RESOURCES, "false")
    if wanted not in ("true", "false"):
        raise InvalidRequest(f"the label {LABEL_CAP_RESOURCES} is {wanted[:100]!r}; set it to true or false")
    if wanted == "false":
        return []
    if machine is None:
        return ["resource requests are not capped, because this server does not know the sizes of its cluster's nodes"]
    total = machine.total(project)
    caps = {"cpu": f"{total.cpus:g}", "memory": str(total.memory), "gpu": str(total.gpus)}
    annotations[ANNOTATION_CAPS] = msgspec.json.encode(caps).decode()
    return []


def describe_caps(annotations: Mapping[str, str]) -> str:
    """Such as `2 CPUs, 8 GiB of memory and 0 GPUs`; empty for a run without caps."""
    return _amounts({name: float(value) for name, value in resource_caps(annotations).max.items()})


def capped_warnings(template: TaskTemplate, annotations: Mapping[str, str]) -> list[str]:
    """Says what a task gets, if that is less than it would get without the caps in its action's `annotations`."""
    if ANNOTATION_CAPS not in annotations:
        return []
    uncapped = task_defaults(annotations).apply(template)
    try:
        declared, given = _largest(uncapped), _largest(resource_caps(annotations).apply(uncapped))
    except PermanentPluginError:  # The task fails with it.
        return []
    lowered = [name for name in declared if given[name] < declared[name]]
    if not lowered:
        return []
    before, after = (_amounts({name: each[name] for name in lowered}) for each in (declared, given))
    return [f"task {template.id.name} declares {before}, and gets {after}"]


def _largest(template: TaskTemplate) -> dict[str, float]:
    """The limit of each resource that has one, and otherwise its request."""
    declared = pod_of(template).container.resources
    amounts = resources(declared.requests) | resources(declared.limits)
    return {name: amounts[kind] for kind, name in _KINDS.items() if kind in amounts}


def _amounts(amounts: Mapping[str, float]) -> str:
    words = [
        f"{size(int(value))} of memory" if name == "memory" else count(value, name.upper())
        for name, value in amounts.items()
    ]
    return " and ".join(filter(None, [", ".join(words[:-1]), *words[-1:]]))
