"""The Kubernetes objects from which a task's pod gets variables and files. Pure.

For reuse, each counts like a secret. Its kind takes the place of the group, and its name that of the key."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from flyteidl2.core.tasks_pb2 import TaskTemplate
from google.protobuf.json_format import MessageToDict

SECRET, CONFIG_MAP, POD_TEMPLATE = KINDS = "Kubernetes Secret", "Kubernetes ConfigMap", "Kubernetes PodTemplate"
"""A PodTemplate includes the objects that it or the pod settings refer to. Without a name, it is the default one."""
_REFERENCES = {
    **dict.fromkeys(("secret", "secretRef", "secretKeyRef"), SECRET),
    **dict.fromkeys(("configMap", "configMapRef", "configMapKeyRef"), CONFIG_MAP),
}


def objects_of(template: TaskTemplate) -> list[tuple[str, str]]:
    """The kind and name of each. The pods of an operator's job are in the plugin's configuration."""
    pods = [MessageToDict(template.k8s_pod.pod_spec), MessageToDict(template.custom)]
    return [(POD_TEMPLATE, template.metadata.pod_template_name), *sorted(set(references(pods)))]


def references(value: Any) -> Iterator[tuple[str, str]]:
    """The Secrets and ConfigMaps that the variables and volumes in a part of a pod's JSON name."""
    if isinstance(value, list):
        for each in value:
            yield from references(each)
    elif isinstance(value, dict):
        for field, each in value.items():
            name = each.get("secretName") or each.get("name") if isinstance(each, dict) else None
            if field in _REFERENCES and isinstance(name, str):
                yield _REFERENCES[field], name
            else:
                yield from references(each)


def described(group: str, key: str) -> str:
    """An object or a declared secret, for a reason."""
    if group == POD_TEMPLATE:
        return f"the PodTemplate {key!r} or an object that it uses" if key else "a default of the cluster's pods"
    return f"the {group if group in KINDS else 'secret'} {key!r}"
