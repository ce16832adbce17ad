"""The stored settings that apply to each task of a run.

They are resolved when the run is created and travel in an annotation, which children inherit.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any

import msgspec
from flyteidl2.core.tasks_pb2 import Resources, TaskTemplate
from google.protobuf.json_format import MessageToDict

from wingbeat.plugins.common.quantities import parse_quantity
from wingbeat.resources.caps import ANNOTATION_CAPS

ANNOTATION_TASK_DEFAULTS = "wingbeat.dev/task-defaults"
_NAMES = {number: name.lower().replace("_", "-") for name, number in Resources.ResourceName.items()}
_NUMBERS = {name: number for number, name in _NAMES.items()}
_PARTS = ("requests", "limits")


class TaskDefaults(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    requests: dict[str, str] = {}
    """For resources that a task does not declare: `cpu`, `memory`, `gpu` and `ephemeral-storage`."""
    max: dict[str, str] = {}
    """Ceilings on requests and limits."""
    accelerator: bytes = b""
    """A serialized `core.GPUAccelerator`."""
    pod_template: str = ""
    service_account: str = ""

    @property
    def max_memory(self) -> int:
        """Bytes, or 0 without a ceiling."""
        return int(parse_quantity(self.max.get("memory", "0")))

    def capped(self, name: str, value: str) -> str:
        ceiling = self.max.get(_generic(name))
        return ceiling if ceiling and _amount(value) > _amount(ceiling) else value

    def apply(self, task: Any) -> Any:
        """The `core.TaskTemplate` with these defaults. `task` is not modified."""
        if self is NO_DEFAULTS:
            return task
        template = TaskTemplate()
        template.CopyFrom(task)
        if self.service_account and not template.security_context.run_as.k8s_service_account:
            template.security_context.run_as.k8s_service_account = self.service_account
        if self.pod_template and not template.metadata.pod_template_name:
            template.metadata.pod_template_name = self.pod_template
        if self.accelerator and not template.extended_resources.HasField("gpu_accelerator"):
            template.extended_resources.gpu_accelerator.MergeFromString(self.accelerator)  # affects only GPU pods
        edit_resources(template, self._resources)
        return template

    def _resources(self, declared: dict[str, Any]) -> dict[str, Any]:
        """`declared` and the result are Kubernetes resource requirements."""
        parts = {part: dict(declared.get(part) or {}) for part in _PARTS}
        named = {_generic(name) for values in parts.values() for name in values}
        parts["requests"] |= {name: value for name, value in self.requests.items() if name not in named}
        return declared | {
            part: {name: self.capped(name, str(value)) for name, value in values.items()}
            for part, values in parts.items()
        }


NO_DEFAULTS = TaskDefaults()


def edit_resources(template: Any, edit: Callable[[dict[str, Any]], dict[str, Any]]) -> None:
    """Change those of a task's primary container in place. `edit` takes and returns Kubernetes requirements."""
    if template.HasField("container"):
        resources = template.container.resources
        declared = {
            part: {_NAMES.get(each.name, "unknown"): each.value for each in getattr(resources, part)} for part in _PARTS
        }
        for part, values in edit(declared).items():
            resources.ClearField(part)
            for name, value in values.items():
                getattr(resources, part).add(name=_NUMBERS[name], value=value)
    elif template.HasField("k8s_pod"):
        pod = template.k8s_pod
        primary = pod.primary_container_name or template.config.get("primary_container_name")
        spec = MessageToDict(pod.pod_spec)
        for container in spec.get("containers") or ():
            if container.get("name") == primary:
                container["resources"] = edit(container.get("resources") or {})
                pod.pod_spec["containers"] = spec["containers"]


def task_defaults(annotations: Mapping[str, str]) -> TaskDefaults:
    text = annotations.get(ANNOTATION_TASK_DEFAULTS)
    return _decode(text) if text else NO_DEFAULTS


def resource_caps(annotations: Mapping[str, str]) -> TaskDefaults:
    """The ceilings of a capped run. Unlike a project's maximum, they give no limit to a task that declares none."""
    text = annotations.get(ANNOTATION_CAPS)
    return TaskDefaults(max=msgspec.json.decode(text, type=dict[str, str])) if text else NO_DEFAULTS


@lru_cache(maxsize=128)
def _decode(text: str) -> TaskDefaults:
    return msgspec.json.decode(text, type=TaskDefaults)


def _generic(name: str) -> str:
    return "gpu" if name.endswith("/gpu") else name


def _amount(value: str) -> float:
    try:
        return parse_quantity(value)
    except ValueError:
        return 0  # The plugin reports it as the task's error.
