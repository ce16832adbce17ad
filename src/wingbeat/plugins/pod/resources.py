"""What containers ask for: from the task's template or a pod's specification, with defaults and caps. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec
from flyteidl2.core import tasks_pb2

from wingbeat.plugins.common.defaults import TaskDefaults
from wingbeat.plugins.common.quantities import parse_quantity
from wingbeat.plugins.pod.settings import PodSettings
from wingbeat.plugins.protocol import PermanentPluginError

BAD_SPECIFICATION = "BadTaskSpecification"
_GENERIC_GPU = "gpu"
_KEYS = {
    tasks_pb2.Resources.CPU: "cpu",
    tasks_pb2.Resources.MEMORY: "memory",
    tasks_pb2.Resources.GPU: _GENERIC_GPU,
    tasks_pb2.Resources.EPHEMERAL_STORAGE: "ephemeral-storage",
}

Quantities = dict[str, str]


def amount(name: str, value: str) -> float:
    """The number of a quantity. Raises PermanentPluginError where it is none."""
    try:
        return parse_quantity(value)
    except ValueError as error:
        raise PermanentPluginError(BAD_SPECIFICATION, f"resources: {name}: {error}") from error


def from_template(entries: Iterable[Any]) -> Quantities:
    """The entries of a `core.Resources`; zero means "not asked for"."""
    found = {_KEYS[entry.name]: entry.value for entry in entries if entry.name in _KEYS}
    return {name: value for name, value in found.items() if amount(name, value)}


def renamed(quantities: Mapping[str, Any], accelerator: str) -> Quantities:
    """With the cluster's name for the generic `gpu`."""
    return {accelerator if name == _GENERIC_GPU else name: str(value) for name, value in quantities.items()}


def with_defaults(settings: PodSettings, defaults: TaskDefaults, accelerator: str) -> PodSettings:
    """Extends a run's defaults and ceilings to the containers that are sized elsewhere, such as a job's workers."""
    if not (defaults.requests or defaults.max):
        return settings
    ceilings = renamed(defaults.max, accelerator)
    return msgspec.structs.replace(
        settings,
        default_cpus=defaults.requests.get("cpu", settings.default_cpus),
        default_memory=defaults.requests.get("memory", settings.default_memory),
        limits=settings.limits | {name: _least(name, cap, settings.limits.get(name)) for name, cap in ceilings.items()},
    )


def primary(requests: Quantities, limits: Quantities, settings: PodSettings) -> dict[str, Quantities]:
    """The requirements of the primary container: CPU and memory are always there; a limit that is missing equals the
    request and the other way round; nothing is above the platform's cap or above its own limit."""
    defaults = {"cpu": settings.default_cpus, "memory": settings.default_memory}
    result: dict[str, Quantities] = {"requests": {}, "limits": {}}
    for name in dict.fromkeys((*defaults, *requests, *limits)):
        request = requests.get(name) or limits.get(name) or defaults[name]
        limit = _least(name, limits.get(name) or request, settings.limits.get(name))
        result["limits"][name] = limit
        result["requests"][name] = _least(name, request, limit)
    return result


def secondary(requests: Quantities, limits: Quantities, settings: PodSettings) -> dict[str, Quantities]:
    """The requirements of any other container: capped, never raised."""
    capped = {
        "requests": {name: _least(name, value, settings.limits.get(name)) for name, value in requests.items()},
        "limits": {name: _least(name, value, settings.limits.get(name)) for name, value in limits.items()},
    }
    return {part: values for part, values in capped.items() if values}


def _least(name: str, value: str, cap: str | None) -> str:
    return cap if cap and amount(name, value) > amount(name, cap) else value
