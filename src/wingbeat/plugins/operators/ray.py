"""Ray tasks as RayJobs of KubeRay: a cluster of their own, on whose head the task runs. Pure."""

from __future__ import annotations

import base64
import binascii
import hashlib
import json
import shlex
from collections.abc import Callable

import yaml  # type: ignore[import-untyped]
from flyteidl2.core import tasks_pb2
from flyteidl2.plugins import ray_pb2

from wingbeat.kubernetes import Resource
from wingbeat.plugins.operators.kinds import (
    ANNOTATION_IDLE,
    LABEL_SHARED,
    Job,
    Json,
    Kind,
    bad,
    custom,
    failed,
    main_container,
    queued,
    running,
    starting,
    succeeded,
)
from wingbeat.plugins.pod import Role, Verdict, from_template
from wingbeat.plugins.pod.credentials import is_credential
from wingbeat.resources import ErrorKind

HEAD, WORKER, SUBMITTER = "ray-head", "ray-worker", "ray-job-submitter"
CLUSTERS = Resource("ray.io", "v1", "rayclusters")
CLUSTER = "ray.io/cluster"
"""KubeRay's label with the name of a cluster."""
_PORTS = [
    {"name": "redis", "containerPort": 6379},
    {"name": "head", "containerPort": 10001},
    {"name": "dashboard", "containerPort": 8265},
]
_OWN_IP = {"name": "MY_POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}
_SIZES = {
    "CPU_REQUEST": "requests.cpu",
    "CPU_LIMITS": "limits.cpu",
    "MEMORY_REQUESTS": "requests.memory",
    "MEMORY_LIMITS": "limits.memory",
}
"""What nodes are told of their own size, by the variable's name."""
_START = {"node-ip-address": "$MY_POD_IP", "disable-usage-stats": "true"}
_HEAD_START = {**_START, "include-dashboard": "true", "dashboard-host": "0.0.0.0"}
_SUBMITTER = tasks_pb2.Resources(
    requests=[
        tasks_pb2.Resources.ResourceEntry(name=tasks_pb2.Resources.CPU, value="500m"),
        tasks_pb2.Resources.ResourceEntry(name=tasks_pb2.Resources.MEMORY, value="512Mi"),
    ]
)
"""It only hands the job over and prints its log."""
_TOKEN = {"authOptions": {"mode": "token"}, "rayVersion": "2.52.0"}
"""KubeRay generates a token for the cluster, without which recent Ray does not start. It requires a declared version of
at least 2.52; an image with an older Ray ignores the token."""
_NO_TOKEN = {"name": "RAY_AUTH_MODE", "value": "disabled"}
_TIMED_OUT = "JobDeploymentStatusTransitionGracePeriodExceeded"


def build(job: Job) -> Json:
    asked = custom(job.template, ray_pb2.RayJob())
    # The task's own command is what the job runs; the pods run Ray.
    container = main_container(job.pod(Role(container=HEAD)), HEAD)
    command = [*(container.get("command") or []), *(container.get("args") or [])]
    submitter = job.pod(Role(container=SUBMITTER, interruptible=False, args=[], resources=_SUBMITTER))
    environment = _runtime_environment(asked)
    spec: Json = {"submissionMode": "K8sJobMode", "submitterPodTemplate": submitter}
    if job.template.HasField("reuse_policy"):
        shared = _shared_cluster(job, asked.ray_cluster)
        job.needs.append(shared)
        spec["clusterSelector"] = {CLUSTER: shared["metadata"]["name"]}
        environment = _with_variables(environment, _missing(container, shared))
    else:
        spec["rayClusterSpec"] = cluster(job.pod, asked.ray_cluster)
        # Nobody uses the cluster after the job, unless the task says so.
        spec["shutdownAfterJobFinishes"] = True
        spec["ttlSecondsAfterFinished"] = asked.ttl_seconds_after_finished
    spec["entrypoint"] = shlex.join(command)
    if environment:
        spec["runtimeEnvYAML"] = environment
    return spec


def _shared_cluster(job: Job, asked: ray_pb2.RayCluster) -> Json:
    """The RayCluster for all tasks that ask for the same one, within a run or beyond."""
    policy = job.template.reuse_policy
    spec = cluster(job.shared_pod, asked)
    about = spec["headGroupSpec"]["template"]["metadata"]["labels"]
    place = {name: about[name] for name in ("organization", "project", "domain")}
    same = [place, job.run if policy.scope == policy.RUN else "", str(job.template.security_context), spec]
    digest = hashlib.sha256(json.dumps(same, sort_keys=True).encode()).hexdigest()
    return {
        "apiVersion": CLUSTERS.api_version,
        "kind": "RayCluster",
        "metadata": {
            "name": f"ray-{digest[:16]}",
            "labels": {**place, LABEL_SHARED: "true"},
            "annotations": {ANNOTATION_IDLE: str(policy.idle_ttl.seconds)},
        },
        "spec": spec,
    }


def _missing(container: Json, shared: Json) -> dict[str, str]:
    """Variables of the task that the head of a shared cluster does not have. A credential is only a reference to the
    submitter's variable, which the kubelet expands in that pod's command."""
    head = main_container(shared["spec"]["headGroupSpec"]["template"], HEAD)["env"]
    references = {entry["name"]: f"$({entry['name']})" for entry in container["env"] if is_credential(entry)}
    return {
        entry["name"]: entry["value"]
        for entry in container["env"]
        if "value" in entry and (entry not in head or entry["value"] in references.values())
    } | references


def _with_variables(environment: str, variables: dict[str, str]) -> str:
    """A runtime environment of Ray, which the task's command has too; what it says itself wins."""
    own = yaml.safe_load(environment) or {}
    return str(yaml.safe_dump({**own, "env_vars": {**variables, **(own.get("env_vars") or {})}}))


def cluster(pod: Callable[[Role], Json], asked: ray_pb2.RayCluster) -> Json:
    """The `spec` of a RayCluster."""
    head = asked.head_group_spec
    spec: Json = {
        "headGroupSpec": {
            "rayStartParams": {**_HEAD_START, **head.ray_start_params},
            "template": _node(pod, HEAD, head, interruptible=False),
        },
        "workerGroupSpecs": [_workers(pod, group) for group in asked.worker_group_spec],
        "enableInTreeAutoscaling": asked.enable_autoscaling,
    }
    if _NO_TOKEN not in main_container(spec["headGroupSpec"]["template"], HEAD)["env"]:
        spec |= _TOKEN
    if asked.HasField("autoscaler_options"):
        spec["autoscalerOptions"] = _autoscaler(asked.autoscaler_options)
    return spec


def _workers(pod: Callable[[Role], Json], group: ray_pb2.WorkerGroupSpec) -> Json:
    if not group.group_name:
        raise bad("a Ray worker group has no name")
    return {
        "groupName": group.group_name,
        "replicas": group.replicas,
        "minReplicas": min(group.min_replicas, group.replicas),
        "maxReplicas": max(group.max_replicas, group.replicas),
        "rayStartParams": {**_START, **group.ray_start_params},
        "template": _node(pod, WORKER, group),
    }


def _node(
    build: Callable[[Role], Json],
    name: str,
    group: ray_pb2.HeadGroupSpec | ray_pb2.WorkerGroupSpec,
    interruptible: bool | None = None,
) -> Json:
    """A pod that runs Ray itself."""
    pod = build(
        Role(
            container=name,
            helper=True,
            interruptible=interruptible,
            args=[],
            extended=group.extended_resources if group.HasField("extended_resources") else None,
            pod=group.k8s_pod if group.HasField("k8s_pod") else None,
        )
    )
    container = main_container(pod, name)
    sizes = [
        {"name": variable, "valueFrom": {"resourceFieldRef": {"containerName": name, "resource": resource}}}
        for variable, resource in _SIZES.items()
    ]
    container["env"] = [*container["env"], _OWN_IP, *sizes]
    ports = container.get("ports") or []
    taken = {port["containerPort"] for port in ports}
    container["ports"] = [*ports, *(port for port in _PORTS if port["containerPort"] not in taken)]
    return pod


def _autoscaler(asked: ray_pb2.AutoscalerOptions) -> Json:
    options: Json = {}
    mode = ray_pb2.AutoscalerOptions.UpscalingMode.Name(asked.upscaling_mode).removeprefix("UPSCALING_MODE_")
    if mode != "UNSPECIFIED":
        options["upscalingMode"] = mode.capitalize()
    if asked.idle_timeout_seconds:
        options["idleTimeoutSeconds"] = asked.idle_timeout_seconds
    if asked.image:
        options["image"] = asked.image
    if asked.env:
        options["env"] = [{"name": pair.key, "value": pair.value} for pair in asked.env]
    parts = {"requests": from_template(asked.resources.requests), "limits": from_template(asked.resources.limits)}
    if resources := {part: amounts for part, amounts in parts.items() if amounts}:
        options["resources"] = resources
    return options


def _runtime_environment(asked: ray_pb2.RayJob) -> str:
    """As YAML; older SDKs send JSON in base64 only."""
    if asked.runtime_env_yaml or not asked.runtime_env:
        return str(asked.runtime_env_yaml)
    try:
        return str(yaml.safe_dump(json.loads(base64.b64decode(asked.runtime_env, validate=True))))
    except (binascii.Error, ValueError) as error:
        raise bad(f"the runtime environment of the Ray job cannot be read: {error}") from error


def judge(status: Json) -> Verdict:
    state = status.get("jobDeploymentStatus") or ""
    told = ": ".join(filter(None, (status.get("reason"), status.get("message"))))
    match state:
        case "" | "Waiting":
            return queued("waiting for KubeRay")
        case "Suspending" | "Suspended":
            return queued(f"the Ray job is {state.lower()}")
        case "Initializing" | "Retrying":
            return starting("the Ray cluster is being created")
        case "Complete" if status.get("jobStatus") in (None, "", "SUCCEEDED"):
            return succeeded()
        case "Complete" | "Failed" | "ValidationFailed":
            ours = status.get("reason") == _TIMED_OUT
            return failed(
                f"the Ray job has failed: {told or status.get('jobStatus') or 'KubeRay reported no reason'}",
                kind=ErrorKind.SYSTEM if ours else ErrorKind.USER,
            )
    return running(f"running on Ray cluster {status.get('rayClusterName', '')}".rstrip())


def page(status: Json) -> str:
    address = status.get("dashboardURL")
    return f"Ray dashboard (in-cluster): http://{address.removeprefix('http://')}" if address else ""


RAY = Kind(
    task_type="ray",
    kind="RayJob",
    resource=Resource("ray.io", "v1", "rayjobs"),
    operator="KubeRay",
    guide="https://docs.ray.io/en/latest/cluster/kubernetes/getting-started.html",
    longest_name=47,
    build=build,
    judge=judge,
    page=page,
    shared=CLUSTERS,
    vital=HEAD,
    suspend_field="suspend",
    optional_field="spec.rayClusterSpec.authOptions",
)
