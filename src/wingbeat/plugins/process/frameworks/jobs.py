"""Translates the cluster that a framework task declares into options for driver.py."""

from __future__ import annotations

import base64
import json
import math
import os
from pathlib import Path
from typing import Any

import msgspec
from flyteidl2.core.tasks_pb2 import Resources
from google.protobuf.json_format import MessageToDict

from wingbeat.machine import LaunchSpec
from wingbeat.plugins.attempt.pods import Pod, read_pod
from wingbeat.plugins.common.quantities import parse_quantity
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.storage import COPYING_SCRIPT

DRIVER = Path(__file__).with_name("driver.py")
MAX_WORKERS = max(16, os.cpu_count() or 1)
"""Caps Dask's workers and Ray's logical CPUs. Each is a process, and a task may declare hundreds."""
_SPARK_CLUSTER = ("spark.master", "spark.submit.deployMode", "spark.kubernetes.", "spark.dynamicAllocation.")
_SPARK_DRIVER_ENV = "spark.kubernetes.driverEnv."


class LocalJob(msgspec.Struct, kw_only=True):
    framework: str
    summary: str
    """For the event."""
    options: dict[str, Any]
    env: dict[str, str] = {}
    pods: list[Pod] = []
    """Pod templates of the job's roles."""
    ignored: list[str] = []
    worker_gpus: int = 0
    replicas: int = 0
    """The number of pods, if all have the task's own resources. Otherwise the job's total memory is unknown."""

    def launch(self, spec: LaunchSpec, python: str) -> LaunchSpec:
        """`spec` with the driver around its command."""
        env = {pair.key: pair.value for pod in self.pods for pair in pod.container.env}
        return msgspec.structs.replace(
            spec,
            argv=(python, str(DRIVER), str(COPYING_SCRIPT), self.framework, *spec.argv),
            # Options can hold credentials, and other users can list a process's arguments.
            env={**spec.env, **env, **self.env, "_WINGBEAT_FRAMEWORK_OPTIONS": json.dumps(self.options)},
            gpus=spec.gpus * max(self.replicas, 1) + self.worker_gpus,
            memory_limit=spec.memory_limit * self.replicas,
        )


def local_job(template: Any) -> LocalJob | None:
    """None for a task that uses no framework. Raises PermanentPluginError."""
    # The PyTorch plugin gives single-node tasks a plain type.
    elastic = template.type == "python-task" and "elasticConfig" in template.custom.fields
    read = _READERS.get("pytorch" if elastic else template.type)
    if read is None:
        return None
    try:
        job = read(MessageToDict(template.custom))
    except (ValueError, TypeError, AttributeError) as error:
        raise PermanentPluginError(
            "BadTaskSpecification",
            f"the {template.type} configuration of task {template.id.name} is invalid: {error}. "
            "Correct its plugin_config",
        ) from error
    for pod in job.pods:
        pod.check(template.id.name)
        job.ignored += [*pod.ignored, *([f"image {pod.container.image}"] if pod.container.image else [])]
    if template.HasField("reuse_policy"):
        job.ignored.append("the reuse policy")
    return job


def _dask(custom: dict[str, Any]) -> LocalJob:
    group = custom.get("workers", {})
    declared = int(group.get("numberOfWorkers", 1))
    workers = min(declared, MAX_WORKERS)
    amounts = {each.get("name"): each.get("value") for kind in group.get("resources", {}).values() for each in kind}
    return LocalJob(
        framework="dask",
        summary=f"Dask runs on one machine, as a LocalCluster with {workers} of {declared} declared workers",
        options={"workers": workers},
        ignored=[f"image {role['image']}" for role in (custom.get("scheduler", {}), group) if role.get("image")],
        worker_gpus=workers * int(amounts.get("GPU", 0)),
    )


def _ray(custom: dict[str, Any]) -> LocalJob:
    """One node offers the logical resources of all declared nodes, so that whatever fits the cluster is scheduled."""
    cluster = custom.get("rayCluster", {})
    pods, ignored, cpus, gpus = [], [], 0.0, 0.0
    named: dict[str, float] = {}
    for group in ({**cluster.get("headGroupSpec", {}), "replicas": 1}, *cluster.get("workerGroupSpec", ())):
        count = max(group.get("replicas", 0), group.get("maxReplicas", 0) if cluster.get("enableAutoscaling") else 0)
        pod = read_pod(group.get("k8sPod", {}))
        asked = pod.container.resources
        amounts = {each.name: parse_quantity(each.value) for each in (*asked.requests, *asked.limits)}
        params = group.get("rayStartParams", {})
        cpus += count * math.ceil(float(params.pop("num-cpus", amounts.get(Resources.CPU, 1))))
        gpus += count * amounts.get(Resources.GPU, 0)
        # KubeRay passes this JSON through a shell, so users quote it.
        for name, amount in json.loads(params.pop("resources", "{}").strip("'\"").replace('\\"', '"')).items():
            named[name] = named.get(name, 0) + count * amount
        pods.append(pod)
        ignored += [f"start parameter {name}" for name in sorted(params)]
    runtime_env = json.loads(base64.b64decode(custom.get("runtimeEnv", "")) or "{}")
    logical = min(max(int(cpus), os.cpu_count() or 1), MAX_WORKERS)
    return LocalJob(
        framework="ray",
        summary=f"Ray runs on one machine, as a single node with {logical} logical CPUs",
        options={"cpus": logical, "resources": named, "runtime_env": runtime_env},
        env={name: str(value) for name, value in runtime_env.get("env_vars", {}).items()},
        pods=pods,
        ignored=ignored,
        worker_gpus=int(gpus),
    )


def _spark(custom: dict[str, Any]) -> LocalJob:
    conf = {f"spark.hadoop.{name}": value for name, value in custom.get("hadoopConf", {}).items()}
    conf |= custom.get("sparkConf", {})
    env = {
        name.removeprefix(_SPARK_DRIVER_ENV): conf.pop(name) for name in [*conf] if name.startswith(_SPARK_DRIVER_ENV)
    }
    ignored = sorted(name for name in conf if name.startswith(_SPARK_CLUSTER))
    return LocalJob(
        framework="spark",
        summary="Spark runs on one machine, in local mode",
        options={"conf": {name: value for name, value in conf.items() if name not in ignored}},
        env=env,
        pods=[read_pod(custom[role]) for role in ("executorPod", "driverPod") if role in custom],
        ignored=ignored,
    )


def _pytorch(custom: dict[str, Any]) -> LocalJob:
    elastic = custom.get("elasticConfig", {})
    nodes = int(elastic.get("minReplicas", 1))
    ranks = nodes * int(elastic.get("nprocPerNode", 1))
    return LocalJob(
        framework="pytorch",
        summary=f"PyTorch runs on one machine, as a single node with world size {ranks}",
        options={"ranks": ranks},
        ignored=["the run policy"] if custom.get("runPolicy") else [],
        replicas=nodes,
    )


_READERS = {"dask": _dask, "ray": _ray, "spark": _spark, "pytorch": _pytorch}
TASK_TYPES = tuple(_READERS)
