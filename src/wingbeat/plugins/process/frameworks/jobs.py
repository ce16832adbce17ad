"""Translates the cluster that a framework task declares into options for driver.py or ranks.py."""

from __future__ import annotations

import base64
import datetime as dt
import json
import math
import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from flyteidl2.core.tasks_pb2 import Resources
from google.protobuf.json_format import MessageToDict

from wingbeat.machine import LaunchSpec
from wingbeat.machine.system.accounts import other_users
from wingbeat.machine.system.port_guard import EXPOSED_VARIABLE
from wingbeat.network.certificates import self_signed
from wingbeat.plugins.attempt.pods import Pod, pod_of, read_pod
from wingbeat.plugins.common.quantities import parse_quantity
from wingbeat.plugins.process.frameworks import ranks as launcher
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.storage import COPYING_SCRIPT

DRIVER = Path(__file__).with_name("driver.py")
CLUSTERED = "clustered-task"
MAX_WORKERS = max(16, os.cpu_count() or 1)
"""Caps Dask's workers and Ray's logical CPUs. Each is a process, and a task may declare hundreds."""
NAMED_USERS = 3
_SPARK_CLUSTER = ("spark.master", "spark.submit.deployMode", "spark.kubernetes.", "spark.dynamicAllocation.")
_SPARK_DRIVER_ENV = "spark.kubernetes.driverEnv."
_SPARK_IMAGE = re.compile(r"spark\.kubernetes\.(\w+\.)?container\.image")
_SPARK_POD_CONTENTS = re.compile(
    r"spark\.kubernetes\.\w+\.(volumes\.(?!\w+\.spark-local-dir-)|secrets\.|secretKeyRef\.|podTemplateFile)"
)
"""A volume with the name `spark-local-dir-*` only provides scratch space."""
_JVM_OVERHEAD = 384
"""MiB beyond the heap: the least that Spark itself requests."""


class Workers(NamedTuple):
    """A group of equal workers. 0 means that it does not declare the amount."""

    replicas: int
    cpus: float
    memory: int


class LocalJob(msgspec.Struct, kw_only=True):
    framework: str
    summary: str
    """For the event."""
    options: dict[str, Any]
    env: dict[str, str] = {}
    pods: list[Pod] = []
    """Pod templates of the job's roles."""
    images: list[str] = []
    """Those that its roles name outside `pods`."""
    ignored: list[str] = []
    refused: list[str] = []
    worker_gpus: int = 0
    replicas: int = 0
    """The number of pods, if all have the task's own resources. Otherwise the job's total memory is unknown."""
    workers: list[Workers] = []
    """What runs beside the task, if the job is allocated."""
    nodes: int = 0
    """If not 0, so many nodes are allocated, each with the task's own resources."""
    ranks: int = 0
    """On each of `nodes`, or on the one machine."""
    allocated: bool = False

    @property
    def processes(self) -> int:
        """Those that share a node's CPUs."""
        return self.ranks or 1 + sum(group.replicas for group in self.workers)

    def allocation(self, cpus: int, memory: int) -> tuple[int, int]:
        """The CPUs and bytes of a node, from the task's own. A worker that declares none has one CPU, and as much
        memory as the task."""
        more = sum(group.replicas * (group.cpus or 1) for group in self.workers)
        memory += sum(group.replicas * (group.memory or memory) for group in self.workers)
        return math.ceil((cpus or self.ranks or 1) + more), memory

    def launch(self, spec: LaunchSpec, python: str, private_ports: bool = False) -> LaunchSpec:
        """`spec` with the driver around its command."""
        env = {pair.key: pair.value for pod in self.pods for pair in pod.container.env}
        script = launcher.__file__ if self.nodes else str(DRIVER)
        options = self.options | ({"certificate": _certificate()} if self.framework == "dask" else {})
        exposed = ", ".join(other_users()[:NAMED_USERS]) if private_ports else ""
        # Options can hold credentials, and other users can list a process's arguments.
        ours = {"_WINGBEAT_FRAMEWORK_OPTIONS": json.dumps(options), EXPOSED_VARIABLE: exposed}
        return msgspec.structs.replace(
            spec,
            argv=(python, script, str(COPYING_SCRIPT), self.framework, *spec.argv),
            env={**spec.env, **env, **self.env, **ours},
            private_ports=private_ports,
            gpus=spec.gpus * max(self.replicas, 1) + self.worker_gpus,
            memory_limit=spec.memory_limit * (1 if self.allocated else self.replicas),
        )


def local_job(template: Any, *, allocated: bool = False) -> LocalJob | None:
    """None for a task that uses no framework. If it is `allocated` what it declares, by a batch scheduler, this
    machine's size does not matter. Raises PermanentPluginError."""
    # The PyTorch plugin gives single-node tasks a plain type.
    elastic = template.type == "python-task" and "elasticConfig" in template.custom.fields
    read = _READERS.get("pytorch" if elastic else template.type)
    if allocated and template.type == CLUSTERED:
        read = _clustered
    if read is None:
        return None
    try:
        job = read(MessageToDict(template.custom), allocated)
    except (ValueError, TypeError, AttributeError) as error:
        raise PermanentPluginError(
            "BadTaskSpecification",
            f"the {template.type} configuration of task {template.id.name} is invalid: {error}. "
            "Correct its plugin_config",
        ) from error
    job.allocated = allocated
    for pod in job.pods:
        pod.check(template.id.name)
        job.ignored += pod.ignored
    images = {*job.images, *(pod.container.image for pod in job.pods)} - {"", pod_of(template).container.image}
    if refused := [*job.refused, *(f"image {image}" for image in sorted(images))]:
        raise PermanentPluginError(
            "BadTaskSpecification",
            f"the {template.type} configuration of task {template.id.name} needs Kubernetes for: {', '.join(refused)}. "
            "Here, workers have the task's own image, files and secrets; remove these from its plugin_config",
        )
    if template.HasField("reuse_policy"):
        job.ignored.append("the reuse policy")
    return job


def _dask(custom: dict[str, Any], allocated: bool) -> LocalJob:
    group = custom.get("workers", {})
    declared = int(group.get("numberOfWorkers", 1))
    workers = declared if allocated else min(declared, MAX_WORKERS)
    asked = [each for kind in group.get("resources", {}).values() for each in kind]
    amounts = {each.get("name"): each.get("value") for each in asked}
    cpus, memory = (
        max((parse_quantity(each["value"]) for each in asked if each.get("name") == name), default=0)
        for name in ("CPU", "MEMORY")
    )
    return LocalJob(
        framework="dask",
        summary=f"Dask runs on one machine, as a LocalCluster with {workers} of {declared} declared workers",
        options={"workers": workers},
        images=[role.get("image", "") for role in (custom.get("scheduler", {}), group)],
        worker_gpus=workers * int(amounts.get("GPU", 0)),
        workers=[Workers(workers, cpus, int(memory))] if allocated else [],
    )


def _certificate() -> str:
    """With its key. The task's Python may have no library that can make one."""
    now = dt.datetime.now(dt.UTC)
    return "".join(self_signed("dask", now - dt.timedelta(days=1), now + dt.timedelta(days=3650), authority=True))


def _ray(custom: dict[str, Any], allocated: bool) -> LocalJob:
    """One node offers the logical resources of all declared nodes, so that whatever fits the cluster is scheduled."""
    cluster = custom.get("rayCluster", {})
    pods: list[Pod] = []
    ignored, cpus, gpus = [], 0.0, 0.0
    named: dict[str, float] = {}
    workers: list[Workers] = []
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
        if allocated and (pods or amounts):  # A head without resources of its own has the task's.
            workers.append(Workers(int(count), amounts.get(Resources.CPU, 0), int(amounts.get(Resources.MEMORY, 0))))
        pods.append(pod)
        ignored += [f"start parameter {name}" for name in sorted(params)]
    runtime_env = json.loads(base64.b64decode(custom.get("runtimeEnv", "")) or "{}")
    logical = max(int(cpus), 1) if allocated else min(max(int(cpus), os.cpu_count() or 1), MAX_WORKERS)
    return LocalJob(
        framework="ray",
        summary=f"Ray runs on one machine, as a single node with {logical} logical CPUs",
        options={"cpus": logical, "resources": named, "runtime_env": runtime_env},
        env={name: str(value) for name, value in runtime_env.get("env_vars", {}).items()},
        pods=pods,
        ignored=ignored,
        worker_gpus=int(gpus),
        workers=workers,
    )


def _spark(custom: dict[str, Any], allocated: bool) -> LocalJob:
    conf = {f"spark.hadoop.{name}": value for name, value in custom.get("hadoopConf", {}).items()}
    conf |= custom.get("sparkConf", {})
    env = {
        name.removeprefix(_SPARK_DRIVER_ENV): conf.pop(name) for name in [*conf] if name.startswith(_SPARK_DRIVER_ENV)
    }
    images = [conf.pop(name) for name in [*conf] if _SPARK_IMAGE.fullmatch(name)]
    ignored = sorted(name for name in conf if name.startswith(_SPARK_CLUSTER))
    options = {name: value for name, value in conf.items() if name not in ignored}
    workers = []
    if allocated:  # In local mode, the executors are threads of the driver's JVM.
        executors = int(conf.get("spark.executor.instances", 0))
        cores = max(executors * int(conf.get("spark.executor.cores", 1)), 1)
        driver, executor = (_mebibytes(conf, f"spark.{role}.memory") for role in ("driver", "executor"))
        heap = driver + executors * executor
        options |= {"spark.driver.memory": f"{heap}m"} | ({"spark.master": f"local[{cores}]"} if executors else {})
        workers = [Workers(1, cores, (heap + max(heap // 10, _JVM_OVERHEAD)) * 2**20)]
    return LocalJob(
        framework="spark",
        summary="Spark runs on one machine, in local mode",
        options={"conf": options},
        env=env,
        pods=[read_pod(custom[role]) for role in ("executorPod", "driverPod") if role in custom],
        images=images,
        ignored=ignored,
        refused=[name for name in ignored if _SPARK_POD_CONTENTS.match(name)],
        workers=workers,
    )


def _mebibytes(conf: dict[str, str], name: str) -> int:
    if not (match := re.fullmatch(r"([0-9]+)(?:([kmgt])b?)?", conf.get(name, "1g").strip().lower())):
        raise ValueError(f"{name} is {conf[name][:50]!r}, not a size such as 512m or 2g")
    return math.ceil(int(match[1]) * 1024.0 ** ("kmgt".index(match[2] or "m") - 1))


def _pytorch(custom: dict[str, Any], allocated: bool) -> LocalJob:
    elastic = custom.get("elasticConfig", {})
    nodes, per_node = int(elastic.get("minReplicas", 1)), int(elastic.get("nprocPerNode", 1))
    ignored = ["the run policy"] if custom.get("runPolicy") else []
    if allocated and nodes > 1:
        return _on_nodes("pytorch", nodes, per_node, ignored)
    ranks = nodes * per_node
    return LocalJob(
        framework="pytorch",
        summary=f"PyTorch runs on one machine, as a single node with world size {ranks}",
        options={"ranks": ranks},
        ignored=ignored,
        replicas=nodes,
        ranks=ranks,
    )


def _clustered(custom: dict[str, Any], _: bool) -> LocalJob:
    policies = custom.get("failurePolicy", {}), custom.get("runtime", {}).get("torchrun", {})
    restarts = any(each.get("maxRestarts") for each in policies)
    ignored = ["max_restarts (give the task retries instead)"] if restarts else []
    job = _on_nodes("clustered", int(custom.get("replicas", 0)), int(custom.get("nprocPerNode", 0)), ignored)
    job.env["JOBSET_RESTART_ATTEMPT"] = "0"
    return job


def _on_nodes(framework: str, nodes: int, ranks: int, ignored: list[str]) -> LocalJob:
    if nodes < 1 or ranks < 1:
        raise ValueError(f"it has {nodes} nodes and nproc_per_node={ranks}, and both must be at least 1")
    return LocalJob(
        framework=framework,
        summary=f"it runs as one job with nnodes={nodes} and nproc_per_node={ranks}; a failed rank ends the attempt",
        options={},
        env=dict.fromkeys(launcher.NODE_VARIABLES, "") | {"NNODES": str(nodes), "NPROC_PER_NODE": str(ranks)},
        ignored=ignored,
        nodes=nodes,
        ranks=ranks,
    )


_READERS: dict[str, Callable[[dict[str, Any], bool], LocalJob]] = {
    "dask": _dask,
    "ray": _ray,
    "spark": _spark,
    "pytorch": _pytorch,
}
TASK_TYPES = tuple(_READERS)
