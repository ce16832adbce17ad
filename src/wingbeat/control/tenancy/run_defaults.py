"""Turns a project's stored settings into the task defaults of a new run, and events that report them."""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec

from wingbeat.control.tenancy.setting_values import problems, values_of
from wingbeat.plugins.common.defaults import ANNOTATION_TASK_DEFAULTS, NO_DEFAULTS, TaskDefaults
from wingbeat.plugins.common.quantities import parse_quantity
from wingbeat.resources import Reason

_ACCOUNT, _POD_TEMPLATE = "security.service_account", "pod_template_name"
_ACCELERATOR, _MIRROR = "task_resource.default_accelerator", "task_resource.mirror_limits_request"
_PODS_ONLY = (_ACCOUNT, _POD_TEMPLATE, _ACCELERATOR, "task_resource.min.storage", "task_resource.max.storage")
_RESOURCES = {"cpu": "cpu", "memory": "memory", "gpu": "gpu", "storage": "ephemeral-storage"}


def add_defaults(annotations: dict[str, str], settings: Any, at: dt.datetime, *, pods: bool) -> list[Reason]:
    """Add the defaults to a root action's `annotations`. Returns events that list what is applied and ignored."""
    values = values_of(settings)
    ignored = problems(values)  # Earlier releases stored values without validation.
    if not pods:
        ignored |= {key: "it applies only on Kubernetes" for key in _PODS_ONLY if key in values}
    if values.get(_MIRROR) is False:
        ignored[_MIRROR] = "a missing limit always equals the request; declare (request, limit) in flyte.Resources"
    applied = {
        key: value
        for key, value in values.items()
        if key not in ignored and key.startswith(("task_resource.", _ACCOUNT, _POD_TEMPLATE))
    }
    defaults = TaskDefaults(
        requests={name: value for name, value in _quantities(applied, "min").items() if parse_quantity(value)},
        max=_quantities(applied, "max"),
        accelerator=applied[_ACCELERATOR].SerializeToString() if _ACCELERATOR in applied else b"",
        pod_template=applied.get(_POD_TEMPLATE, ""),
        service_account=applied.get(_ACCOUNT, ""),
    )
    events = [Reason(f"project setting {key} is ignored: {why}", at, warning=True) for key, why in ignored.items()]
    if defaults != NO_DEFAULTS:
        annotations[ANNOTATION_TASK_DEFAULTS] = msgspec.json.encode(defaults).decode()
        listed = ", ".join(f"{key}={getattr(value, 'device', value)}" for key, value in applied.items())
        events.append(Reason(f"project settings for this run's tasks: {listed}", at))
    return events


def _quantities(values: dict[str, Any], bound: str) -> dict[str, str]:
    keys = {name: f"task_resource.{bound}.{field}" for field, name in _RESOURCES.items()}
    return {name: values[key].strip() for name, key in keys.items() if key in values}
