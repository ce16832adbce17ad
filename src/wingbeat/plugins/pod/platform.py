"""What the platform adds to every pod that runs user code: task pods, the pods of operators' jobs, and apps. Pure."""

from __future__ import annotations

from typing import Any

from wingbeat.plugins.pod.merge import with_template
from wingbeat.plugins.pod.placement import place, place_accelerator
from wingbeat.plugins.pod.resources import BAD_SPECIFICATION, amount
from wingbeat.plugins.pod.secrets import add_pull_secret
from wingbeat.plugins.pod.settings import AcceleratorClass, Json, PodSettings
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.resources.taskaction import SERVER_PRIORITY


def accelerator_class(extended: Any, settings: PodSettings) -> AcceleratorClass:
    """The resource name and node labels for the device in a `core.ExtendedResources`."""
    accelerator = extended.gpu_accelerator
    return settings.accelerator(str(type(accelerator).DeviceClass.Name(accelerator.device_class)))


def apply_platform(
    spec: Json,
    labels: dict[str, str],
    settings: PodSettings,
    *,
    primary: str,
    extended: Any,
    interruptible: bool = False,
    pod_template: Json | None = None,
) -> tuple[Json, dict[str, str]]:
    """Return the pod spec and labels with credentials, security contexts, placement, GPU type and shared memory.

    `spec` is modified, and must already use the cluster's resource names. `extended` is a `core.ExtendedResources`, and
    `pod_template` the `template` of a PodTemplate to use as the base. Raises PermanentPluginError.
    """
    sources = [{"secretRef": {"name": name, "optional": True}} for name in settings.default_env_from_secrets]
    sources += [{"configMapRef": {"name": name, "optional": True}} for name in settings.default_env_from_configmaps]
    for container in [*spec["containers"], *(spec.get("initContainers") or [])]:
        if sources:
            container["envFrom"] = [*(container.get("envFrom") or []), *sources]
    own = _container(spec, primary)
    if settings.image_pull_policy:
        own.setdefault("imagePullPolicy", settings.image_pull_policy)
    if settings.default_security_context is not None:
        own.setdefault("securityContext", settings.default_security_context)
    if settings.default_pod_security_context and not spec.get("securityContext"):
        spec["securityContext"] = settings.default_pod_security_context
    place(spec, settings, interruptible=interruptible)
    labels = {**settings.default_labels, **labels}
    if str(spec.get("priorityClassName") or "").startswith("system-"):
        raise PermanentPluginError(
            BAD_SPECIFICATION,
            f"the PriorityClass {spec['priorityClassName']} is for Kubernetes' own pods, and would let this one evict "
            "those of every project; name another in the pod template",
        )
    if pod_template is not None:
        spec = with_template(spec, pod_template.get("spec") or {}, primary)
        labels = {**((pod_template.get("metadata") or {}).get("labels") or {}), **labels}
    if str(spec.get("priorityClassName") or "").startswith(SERVER_PRIORITY):
        raise PermanentPluginError(
            BAD_SPECIFICATION, f"the PriorityClass {spec['priorityClassName']} is only for Wingbeat's own pods"
        )
    images = [each.get("image") or "" for each in (*spec["containers"], *(spec.get("initContainers") or []))]
    for prefix, name in settings.image_pull_secrets.items():
        if any(image.startswith(f"{prefix.rstrip('/')}/") for image in images):
            add_pull_secret(spec, name)
    spec.setdefault("enableServiceLinks", False)
    if extended.HasField("gpu_accelerator"):
        place_accelerator(spec, labels, extended.gpu_accelerator, accelerator_class(extended, settings), settings)
    if extended.HasField("shared_memory"):
        _share_memory(spec, extended.shared_memory, primary)
    return spec, labels


def _container(spec: Json, name: str) -> Json:
    found: Json = next(each for each in spec["containers"] if each.get("name") == name)
    return found


def _share_memory(spec: Json, asked: Any, primary: str) -> None:
    name, path = asked.mount_name, asked.mount_path
    if not name or not path:
        raise PermanentPluginError(BAD_SPECIFICATION, "shared memory needs a mount name and a mount path")
    if any(volume.get("name") == name for volume in spec.get("volumes") or []):
        raise PermanentPluginError(
            BAD_SPECIFICATION, f"the pod's volume {name!r} conflicts with the shared memory volume"
        )
    container = _container(spec, primary)
    mounts = container.get("volumeMounts") or []
    if any(mount.get("mountPath") == path for mount in mounts):
        raise PermanentPluginError(BAD_SPECIFICATION, f"another volume is mounted at the shared memory path {path}")
    memory: Json = {"medium": "Memory"}
    if asked.size_limit:
        amount("shared memory", asked.size_limit)
        memory["sizeLimit"] = asked.size_limit
    spec["volumes"] = [*(spec.get("volumes") or []), {"name": name, "emptyDir": memory}]
    container["volumeMounts"] = [*mounts, {"name": name, "mountPath": path}]
