"""What a task template says should run: a container, a pod, or a pod in the older form of "sidecar" tasks. Pure."""

from __future__ import annotations

from typing import Any

import msgspec
from google.protobuf.json_format import MessageToDict

from wingbeat.plugins.pod.resources import BAD_SPECIFICATION, from_template
from wingbeat.plugins.pod.settings import Json
from wingbeat.plugins.protocol import PermanentPluginError

PRIMARY = "primary_container_name"
SIDECAR = "sidecar"


class Target(msgspec.Struct):
    """A pod specification in the making, and the name of the container whose end is the task's."""

    spec: Json
    primary: str
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


def target(template: Any, container_name: str) -> Target:
    """Raises PermanentPluginError for a template that describes no pod."""
    if template.HasField("container"):
        return Target(_container_spec(template.container, container_name), container_name)
    if template.HasField("k8s_pod"):
        pod = template.k8s_pod
        return _checked(
            Target(
                plain(pod.pod_spec),
                pod.primary_container_name or template.config.get(PRIMARY, ""),
                dict(pod.metadata.labels),
                dict(pod.metadata.annotations),
            )
        )
    if template.type == SIDECAR and template.HasField("custom"):
        custom = plain(template.custom)
        if template.task_type_version:
            return _checked(Target(custom, template.config.get(PRIMARY, "")))
        return _checked(
            Target(
                custom.get("podSpec") or {},
                custom.get("primaryContainerName", ""),
                custom.get("labels") or {},
                custom.get("annotations") or {},
            )
        )
    raise PermanentPluginError(BAD_SPECIFICATION, "the task's template has neither a container nor a pod to run")


def _checked(found: Target) -> Target:
    names = [container.get("name") for container in found.spec.get("containers") or []]
    if not found.primary:
        raise PermanentPluginError(BAD_SPECIFICATION, "the task's pod does not specify a primary container")
    if found.primary not in names:
        raise PermanentPluginError(
            BAD_SPECIFICATION,
            f"the primary container {found.primary!r} is not in the task's pod; its containers: "
            f"{', '.join(map(str, names)) or 'none'}",
        )
    return found


def _container_spec(container: Any, name: str) -> Json:
    own: Json = {
        "name": name,
        "image": container.image,
        "command": list(container.command),
        "args": list(container.args),
        "env": [{"name": pair.key, "value": pair.value} for pair in container.env],
        "resources": {
            "requests": from_template(container.resources.requests),
            "limits": from_template(container.resources.limits),
        },
        "terminationMessagePolicy": "FallbackToLogsOnError",
    }
    if container.ports:
        own["ports"] = [
            {"containerPort": port.container_port, **({"name": port.name} if port.name else {})}
            for port in container.ports
        ]
    return {"containers": [own], "enableServiceLinks": False}


def plain(struct: Any) -> Json:
    """A protobuf `Struct` as JSON. It knows only floating numbers, and the API server wants whole ones whole."""
    result = _whole(MessageToDict(struct))
    assert isinstance(result, dict)
    return result


def _whole(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _whole(each) for name, each in value.items()}
    if isinstance(value, list):
        return [_whole(each) for each in value]
    return int(value) if isinstance(value, float) and value.is_integer() else value
