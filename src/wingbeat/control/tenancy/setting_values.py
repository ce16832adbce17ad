"""The values of a `Settings` message under the SDK's dotted keys, and their validation."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from flyteidl2.settings.settings_definition_pb2 import SettingState

from wingbeat.plugins.common.quantities import parse_quantity

_LABEL = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_OBJECT_NAME = re.compile(rf"(?=.{{1,253}}$){_LABEL}(\.{_LABEL})*")


def values_of(settings: Any, prefix: str = "") -> dict[str, Any]:
    """The settings that have a value. An empty string, the editor's placeholder, is not one."""
    values: dict[str, Any] = {}
    for field, message in settings.ListFields():
        names = message.DESCRIPTOR.fields_by_name
        if "state" not in names:
            values |= values_of(message, f"{prefix}{field.name}.")
        elif message.state == SettingState.SETTING_STATE_VALUE:
            value = getattr(message, next(name for name in names if name.endswith("_value")))
            if getattr(value, "device", value) != "":
                values[prefix + field.name] = value
    return values


def problems(values: Mapping[str, Any]) -> dict[str, str]:
    """Why each unusable value cannot be used, by key."""
    return {key: problem for key, value in values.items() if (problem := _problem(key, value))}


def _problem(key: str, value: Any) -> str:
    match key.split("."):
        case ["task_resource", bound, resource]:
            return _quantity_problem(bound, resource, value)
        case ["security", "service_account"] | ["pod_template_name"] if not _OBJECT_NAME.fullmatch(value):
            return f"{value!r} is not a Kubernetes name; use lowercase letters, digits, '-' and '.'"
        case ["run", "max_action_concurrency"] if not 0 <= value < 2**32:
            return f"{value} is out of range; use 0 for no limit, or a number below 2^32"
        case ["app", "app_dns_strategy"] if value != "shared":
            return f"{value!r} is not supported, because a server has one data plane; use 'shared'"
        case ["environment_variables"]:
            for name, text in value.entries.items():
                if not name or "=" in name or "\0" in name + text:
                    return f"{name!r} cannot be set; use a non-empty name without '=', and no NUL characters"
    return ""


def _quantity_problem(bound: str, resource: str, value: str) -> str:
    try:
        amount = parse_quantity(value)
    except ValueError as error:
        return str(error)
    if resource in ("memory", "storage") and 0 < amount < 10**6:
        return f"{value!r} is only {amount:g} bytes; use a unit, as in 512Mi or 8Gi"
    if resource == "gpu":
        return "" if amount.is_integer() else f"{value!r} is not a whole number of GPUs"
    return "no task can run with a maximum of 0; use ~unset for no maximum" if bound == "max" and not amount else ""
