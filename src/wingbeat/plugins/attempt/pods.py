"""A pod template on one machine: its primary container becomes the task's process.

Fields that supply data, services, devices or isolation are refused. The others (placement, metadata, privileges)
are ignored and reported.
"""

from __future__ import annotations

from typing import Any

import msgspec
from flyteidl2.core.tasks_pb2 import Container, Resources
from google.protobuf.json_format import MessageToDict

from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins.common.references import expand
from wingbeat.plugins.protocol import PermanentPluginError

_APPLIED = ("name", "image", "command", "args", "env", "resources", "volumeMounts", "containers", "initContainers")
_REFUSED = ("envFrom", "workingDir", "lifecycle", "volumeDevices", "hostAliases", "dnsConfig", "resourceClaims")
_GPU_RUNTIME = "nvidia"
"""The runtime class that only makes GPUs available. Any other may isolate the pod, as gVisor and Kata do."""
_SCRATCH = ("/dev/shm", "/tmp")
"""An `emptyDir` at these paths only provides space, which the machine has there."""
_RESOURCES = {"cpu": Resources.CPU, "memory": Resources.MEMORY, "gpu": Resources.GPU, "nvidia.com/gpu": Resources.GPU}


class Pod(msgspec.Struct):
    container: Any
    """The primary container, as a `core.Container`."""
    ignored: list[str] = []
    refused: list[str] = []
    replicated: bool = False
    """Its task asks for several nodes."""

    @property
    def requests_resources(self) -> bool:
        return bool(self.container.resources.requests or self.container.resources.limits or self.replicated)

    def check(self, task: str) -> None:
        """Raises PermanentPluginError if the pod needs a cluster."""
        if self.refused:
            raise PermanentPluginError(
                "PodTemplateUnsupported",
                f"the pod template of task {task} needs Kubernetes for: {', '.join(self.refused)}. Remove these "
                "from the template (flyte.Secret provides secrets), or run the task on Kubernetes",
            )


def pod_of(template: Any) -> Pod:
    """The pod of any task template, with or without a pod template."""
    if template.HasField("k8s_pod"):
        pod = read_pod(MessageToDict(template.k8s_pod), template.config.get("primary_container_name", ""))
        pod.container.data_config.CopyFrom(template.k8s_pod.data_config)
    else:
        name = template.metadata.pod_template_name
        pod = Pod(template.container, refused=[f"the cluster's PodTemplate {name!r}"] if name else [])
    pod.replicated = template.type in ("pytorch", "clustered-task")
    return pod


def with_container(context: TaskExecutionContext) -> TaskExecutionContext:
    """`context` with the primary container in place of a pod."""
    if not context.template.HasField("k8s_pod"):
        return context
    template = type(context.template)()
    template.CopyFrom(context.template)
    template.container.CopyFrom(pod_of(context.template).container)
    return msgspec.structs.replace(context, template=template)


def read_pod(given: dict[str, Any], primary_name: str = "") -> Pod:
    """`given` is a `core.K8sPod` in its JSON form."""
    spec = given.get("podSpec", {})
    containers = spec.get("containers") or [{}]
    wanted = primary_name or given.get("primaryContainerName")
    primary = next((each for each in containers if each.get("name") == wanted), containers[0])
    pod = Pod(Container(image=primary.get("image")))
    pod.refused += [f"sidecar {each.get('name')!r}" for each in containers if each is not primary]
    pod.refused += [f"init container {each.get('name')!r}" for each in spec.get("initContainers", ())]
    for field, value in sorted({**given.get("metadata", {}), **spec, **primary}.items()):
        if field not in _APPLIED and value not in (None, "", [], {}):
            isolates = field == "runtimeClassName" and value != _GPU_RUNTIME
            (pod.refused if field in _REFUSED or isolates else pod.ignored).append(field)
    empty = {volume.get("name") for volume in spec.get("volumes", ()) if "emptyDir" in volume}
    for mount in primary.get("volumeMounts", ()):
        name, path = mount.get("name"), mount.get("mountPath", "")
        if name not in empty or path.rstrip("/") not in _SCRATCH:
            pod.refused.append(f"volume {name!r} at {path}")
    env = _read_env(pod, primary.get("env", []))
    for part in ("command", "args"):
        getattr(pod.container, part).extend(expand(word, env) for word in primary.get(part) or ())
    _read_resources(pod, primary.get("resources", {}))
    return pod


def _read_env(pod: Pod, entries: list[dict[str, Any]]) -> dict[str, str]:
    """As in Kubernetes, the last entry of a name wins, `$(NAME)` is an earlier variable, and `$$` is `$`."""
    env: dict[str, str] = {}
    for entry in entries:
        name = entry.get("name", "")
        pod.refused += [f"{source} of variable {name}" for source in entry.get("valueFrom", ())]
        env[name] = expand(str(entry.get("value", "")), env)
    for name, value in env.items():
        pod.container.env.add(key=name, value=value)
    return env


def _read_resources(pod: Pod, resources: dict[str, Any]) -> None:
    others = set()
    for kind in ("requests", "limits"):
        for name, value in resources.get(kind, {}).items():
            if name in _RESOURCES:
                getattr(pod.container.resources, kind).add(name=_RESOURCES[name], value=str(value))
            else:
                others.add(name)
    for name in sorted(others):
        (pod.refused if "/" in name else pod.ignored).append(f"resource {name}")
