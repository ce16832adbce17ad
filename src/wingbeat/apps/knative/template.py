"""What Knative makes replicas of: the `spec.template` of a Service, as Flyte's own server forms it. Pure.

Where Flyte passes on what Knative then refuses, or takes for something else, it is refused here with words, or mended:
GPUs are asked for, sizes are checked, a long answer may begin as late as it may end.
"""

from __future__ import annotations

import copy
import math
import posixpath
from pathlib import PurePosixPath
from typing import Any

import msgspec

from wingbeat.apps.backend import AppId, Revision
from wingbeat.apps.mounts import private_mounts
from wingbeat.control.rpc.errors import InvalidRequest, Unsupported
from wingbeat.plugins.pod import (
    LABEL_SECRETS,
    NO_WEBHOOK,
    PodSettings,
    accelerator_class,
    apply_platform,
    from_template,
    plain,
    renamed,
    secret_annotations,
)
from wingbeat.plugins.pod.patched import run_patched
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.sdk.runtime import passthrough

Json = dict[str, Any]

CONTAINER = "app"
MOUNT_VOLUME = "wingbeat-mount-"
"""The names of the volumes for mounted parameters begin with it."""
AUTOSCALING = "autoscaling.knative.dev"
SHORTEST_WINDOW, LONGEST_WINDOW = 6, 3600
"""Seconds that Knative can look back to decide about the scale."""
FIRST_BYTE_SECONDS = 300
"""An answer has to begin within this time, unless the template says otherwise."""
RESERVED_PORTS = frozenset([8008, 8012, 8013, 8022, 9090, 9091])
RESERVED_VARIABLES = frozenset(["PORT", "K_SERVICE", "K_CONFIGURATION", "K_REVISION"])
_CONTAINER_SECURITY = ("runAsUser", "runAsGroup", "runAsNonRoot", "seccompProfile")
"""Fields of a pod's security context that containers have too."""
_IMAGE_FOLDERS = "app bin code dev etc home lib lib64 opt proc root run sbin src srv sys tmp usr var workspace"
"""Top-level folders in which images keep their files. They include the mount paths that Knative reserves."""


class TemplateSettings(msgspec.Struct, frozen=True, kw_only=True):
    default_service_account: str = ""
    """For apps that name none; empty: that of the namespace."""
    gpu: str = "nvidia.com/gpu"
    """What the cluster calls a GPU."""
    secrets_webhook: bool = False
    """A webhook in the cluster puts secrets into pods that carry Flyte's annotations for it."""
    pods: PodSettings = PodSettings()
    memory_limits: bool = False
    """An app that requests memory and sets no limit gets its request as the limit, as a task does."""


class Templates:
    def __init__(self, settings: TemplateSettings) -> None:
        self._settings = settings

    def template(self, revision: Revision, spec: Any) -> Json:
        """See `apps.settings.Cluster`."""
        app = revision.app
        if revision.timeouts.websocket or (revision.sticky and revision.scale.maximum > 1):
            what = "WEBSOCKET_TIMEOUT" if revision.timeouts.websocket else "STICKY"
            raise Unsupported(
                f"the app {app.name!r} sets the environment variable WINGBEAT_{what}, which has no Knative "
                "equivalent: remove it on a cluster"
            )
        _check_port(revision)
        labels, annotations = _secrets(app, spec.security_context.secrets, self._settings)
        annotations |= _scaling(app, spec.autoscaling)
        if revision.start_timeout:
            annotations["serving.knative.dev/progress-deadline"] = f"{max(1, round(revision.start_timeout))}s"
        if spec.WhichOneof("app_payload") == "pod":
            pod = _pod(revision, spec.pod)
            labels = {**dict(spec.pod.metadata.labels), **labels}
            annotations = {**dict(spec.pod.metadata.annotations), **annotations}
        else:
            pod = _single(revision, spec.container, self._settings.pods)
        extended, pods = spec.extended_resources, self._settings.pods
        other_class = extended.gpu_accelerator.device_class
        gpu = accelerator_class(extended, pods).resource_name if other_class else self._settings.gpu
        for container in pod["containers"]:
            _with_gpu(container, gpu)
            if revision.act_as_caller:
                run_patched(container, "fserve", passthrough)
        primary = spec.pod.primary_container_name or CONTAINER
        try:
            pod, labels = apply_platform(pod, labels, pods, primary=primary, extended=extended)
        except PermanentPluginError as error:
            raise InvalidRequest(f"the app {app.name!r} cannot run as a pod: {error.message}") from None
        if self._settings.memory_limits:
            _limit_memory(primary_container(pod, primary))
        _mount_volumes(pod, primary, revision)
        _secure_containers(pod)
        account = spec.security_context.run_as.k8s_service_account or self._settings.default_service_account
        if account:
            pod["serviceAccountName"] = account
        pod |= _limits(revision)
        metadata = {name: value for name, value in (("labels", labels), ("annotations", annotations)) if value}
        return {**({"metadata": metadata} if metadata else {}), "spec": pod}


def _limits(revision: Revision) -> Json:
    """Whole seconds, of which 0 would be Knative's own default."""
    times = revision.timeouts
    seconds = max(1, int(times.request))
    result = {"timeoutSeconds": seconds}
    if times.first_byte or seconds > FIRST_BYTE_SECONDS:
        result["responseStartTimeoutSeconds"] = min(seconds, math.ceil(times.first_byte) or seconds)
    if times.idle:
        result["idleTimeoutSeconds"] = min(seconds, math.ceil(times.idle))
    if revision.scale.limit:
        result["containerConcurrency"] = revision.scale.limit
    return result


# -- pods --------------------------------------------------------------------------------------------------------------


def _single(revision: Revision, container: Any, pods: PodSettings) -> Json:
    argv = [pods.argument(word) for word in revision.argv]
    command, args = argv[: len(container.command)], argv[len(container.command) :]
    own: Json = {
        "name": CONTAINER,
        "image": container.image,
        "command": list(command),
        "args": list(args),
        "env": [each | {"value": pods.variable(each["value"])} for each in _variables(revision, [])],
        "ports": [
            {"containerPort": port.container_port, **({"name": port.name} if port.name else {})}
            for port in container.ports
        ],
        "readinessProbe": _probe(revision.readiness_path),
        "livenessProbe": _probe(revision.liveness_path),
        "resources": {
            part: found
            for part in ("requests", "limits")
            if (found := from_template(getattr(container.resources, part)))
        },
    }
    return {"containers": [{name: value for name, value in own.items() if value}]}


def _probe(path: str) -> Json:
    return {"httpGet": {"path": path}} if path else {}


def _pod(revision: Revision, pod: Any) -> Json:
    """As the client wrote it, with what the contract says of the container that serves."""
    body = copy.deepcopy(plain(pod.pod_spec))
    wanted = pod.primary_container_name or CONTAINER
    own = next(container for container in body["containers"] if container.get("name") == wanted)
    command = len(own.get("command") or [])
    for name, words in (("command", revision.argv[:command]), ("args", revision.argv[command:])):
        if words:
            own[name] = list(words)
    own["env"] = _variables(revision, own.get("env") or [])
    return body


def _variables(revision: Revision, given: list[Json]) -> list[Json]:
    """Those that the cluster fills in come first: others may refer to them."""
    filled = [entry for entry in given if "valueFrom" in entry and entry.get("name") not in revision.env]
    for name in (*revision.env, *(entry.get("name") for entry in filled)):
        if name in RESERVED_VARIABLES:
            raise InvalidRequest(
                f"the app {revision.app.name!r} sets the environment variable {name}, which Knative reserves; rename it"
            )
    return [*filled, *({"name": name, "value": value} for name, value in revision.env.items())]


def primary_container(pod: Json, name: str) -> Json:
    containers: list[Json] = pod["containers"]
    return next(each for each in containers if each.get("name") == (name or CONTAINER) or len(containers) == 1)


def _mount_volumes(pod: Json, primary: str, revision: Revision) -> None:
    """A container's files are private already, but a user other than root can write to few folders. An `emptyDir` is
    writable, but `launch` has to copy the image's files into it, so only a folder named for downloads gets one."""
    try:
        mounts = private_mounts(revision.argv, revision.env)
    except ValueError:
        return  # The image's `fserve` may be able to read them, and reports it otherwise.
    own = primary_container(pod, primary)
    folders = {PurePosixPath("/", posixpath.normpath(each.path).lstrip("/")) for each in mounts if each.is_folder}
    for number, folder in enumerate(sorted(folders)):
        mounted = own.get("volumeMounts") or []
        if (
            folder == folder.parent
            or folder.parts[1] in _IMAGE_FOLDERS.split()
            or PurePosixPath(own.get("workingDir") or "/").is_relative_to(folder)
            or any(folder.is_relative_to(each.get("mountPath", "")) for each in mounted)
        ):
            continue
        name = f"{MOUNT_VOLUME}{number}"
        pod["volumes"] = [*(pod.get("volumes") or []), {"name": name, "emptyDir": {}}]
        own["volumeMounts"] = [*mounted, {"name": name, "mountPath": str(folder)}]


def _with_gpu(container: Json, gpu: str) -> None:
    """What is no CPU, memory or storage has to be a limit."""
    asked = container.get("resources") or {}
    requests, limits = (renamed(asked.get(part) or {}, gpu) for part in ("requests", "limits"))
    if gpu in requests:
        limits.setdefault(gpu, requests[gpu])
    if requests or limits:
        container["resources"] = {**asked, **({"requests": requests} if requests else {}), "limits": limits}
        if not limits:
            del container["resources"]["limits"]


def _limit_memory(container: Json) -> None:
    resources = container.get("resources") or {}
    if request := (resources.get("requests") or {}).get("memory"):
        resources["limits"] = {"memory": request, **(resources.get("limits") or {})}


def _secure_containers(pod: Json) -> None:
    """Move what we can from the pod's security context to its containers, where Knative needs no feature flag."""
    context = dict(pod.pop("securityContext", None) or {})
    context.pop("fsGroupChangePolicy", None)  # Knative never accepts it, and it only speeds up mounts.
    if moved := {name: context.pop(name) for name in _CONTAINER_SECURITY if name in context}:
        for container in [*pod["containers"], *(pod.get("initContainers") or [])]:
            container["securityContext"] = moved | (container.get("securityContext") or {})
    if context:
        pod["securityContext"] = context


def _check_port(revision: Revision) -> None:
    if revision.port in RESERVED_PORTS:
        taken = ", ".join(map(str, sorted(RESERVED_PORTS)))
        raise InvalidRequest(
            f"the app {revision.app.name!r} listens on port {revision.port}, which Knative reserves; use a port other "
            f"than {taken}"
        )


# -- annotations -------------------------------------------------------------------------------------------------------


def _scaling(app: AppId, config: Any) -> dict[str, str]:
    result: dict[str, str] = {}
    if config.HasField("replicas"):
        result[f"{AUTOSCALING}/min-scale"] = str(config.replicas.min)
        result[f"{AUTOSCALING}/max-scale"] = str(config.replicas.max)
    if kind := config.scaling_metric.WhichOneof("metric"):
        target = getattr(config.scaling_metric, kind).target_value
        # With one replica the metric only decides when to scale to zero, and a rate would overlook open WebSockets.
        by_rate = kind == "request_rate" and config.replicas.max != 1
        result[f"{AUTOSCALING}/metric"] = "rps" if by_rate else "concurrency"
        result[f"{AUTOSCALING}/target"] = str(target)
    if config.HasField("scaledown_period"):
        period = config.scaledown_period.seconds + config.scaledown_period.nanos / 1e9
        if not SHORTEST_WINDOW <= period <= LONGEST_WINDOW:
            raise InvalidRequest(
                f"the app {app.name!r} has a scale-down delay of {period:g} s; Knative supports {SHORTEST_WINDOW} s "
                f"to {LONGEST_WINDOW // 3600} h: Scaling(scaledown_after=60, ...)"
            )
        result[f"{AUTOSCALING}/window"] = duration(math.ceil(period))
    return result


def duration(seconds: int) -> str:
    """As Go prints it: `5m0s`."""
    minutes, rest = divmod(seconds, 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours}h{minutes}m{rest}s" if hours else f"{minutes}m{rest}s" if minutes else f"{rest}s"


def _secrets(app: AppId, secrets: Any, settings: TemplateSettings) -> tuple[dict[str, str], dict[str, str]]:
    """The marks by which Flyte's webhook knows which secrets a pod gets: labels and annotations."""
    if not secrets:
        return {}, {}
    if not settings.secrets_webhook:
        raise InvalidRequest(f"the app {app.name!r} requests the secret {secrets[0].key!r}, but {NO_WEBHOOK}")
    labels = {
        "organization": "flyte",
        "project": app.project,
        "domain": app.domain,
        LABEL_SECRETS: "true",
    }
    return labels, secret_annotations(secrets)
