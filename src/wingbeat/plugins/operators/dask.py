"""Dask tasks as DaskJobs: the task runs in a pod of its own, beside a scheduler and workers. Pure."""

from __future__ import annotations

import math

from flyteidl2.plugins import dask_pb2

from wingbeat.kubernetes import Resource
from wingbeat.plugins.common.quantities import parse_quantity
from wingbeat.plugins.operators.kinds import (
    Job,
    Json,
    Kind,
    custom,
    failed,
    main_container,
    queued,
    running,
    starting,
    succeeded,
)
from wingbeat.plugins.pod import Role, Verdict

RUNNER, SCHEDULER, WORKER = "job-runner", "scheduler", "worker"
_PORTS = {"tcp-comm": 8786, "dashboard": 8787}
_CONNECT = {"name": "DASK_DISTRIBUTED__COMM__TIMEOUTS__CONNECT", "value": "600s"}
"""The operator starts the runner before the scheduler, which may wait over Dask's 30 s for a node or an image."""


def build(job: Job) -> Json:
    asked = custom(job.template, dask_pb2.DaskJob())
    runner = job.pod(Role(container=RUNNER, interruptible=False))
    runner["spec"]["restartPolicy"] = "Never"
    env = main_container(runner, RUNNER)["env"]
    if all(entry["name"] != _CONNECT["name"] for entry in env):
        env.append(dict(_CONNECT))
    return {
        "job": runner,
        "cluster": {
            "spec": {
                "scheduler": _scheduler(job, asked.scheduler),
                "worker": {**_workers(job, asked.workers), "replicas": asked.workers.number_of_workers},
            }
        },
    }


def _scheduler(job: Job, asked: dask_pb2.DaskScheduler) -> Json:
    pod = job.pod(
        Role(
            container=SCHEDULER,
            helper=True,
            interruptible=False,
            image=asked.image,
            args=["dask", "scheduler"],
            resources=asked.resources,
        )
    )
    container = main_container(pod, SCHEDULER)
    container["ports"] = [{"name": name, "containerPort": port} for name, port in _PORTS.items()]
    container.setdefault(
        "readinessProbe",
        {
            "httpGet": {"port": "dashboard", "path": "/health"},
            "initialDelaySeconds": 5,
            "periodSeconds": 5,
            "failureThreshold": 30,
        },
    )
    pod["spec"]["restartPolicy"] = "Always"
    selector = {"dask.org/cluster-name": job.name, "dask.org/component": "scheduler"}
    ports = [{"name": name, "protocol": "TCP", "port": port, "targetPort": name} for name, port in _PORTS.items()]
    return {**pod, "service": {"type": "ClusterIP", "selector": selector, "ports": ports}}


def _workers(job: Job, asked: dask_pb2.DaskWorkerGroup) -> Json:
    pod = job.pod(Role(container=WORKER, helper=True, image=asked.image, args=[], resources=asked.resources))
    container = main_container(pod, WORKER)
    limits = container["resources"]["limits"]
    threads = max(1, math.floor(parse_quantity(limits["cpu"])))
    container["args"] = [
        "dask",
        "worker",
        "--name",
        "$(DASK_WORKER_NAME)",
        "--nthreads",
        str(threads),
        "--memory-limit",
        # Dask reads other units than Kubernetes.
        str(math.floor(parse_quantity(limits["memory"]))),
    ]
    pod["spec"]["restartPolicy"] = "Always"
    return pod


def judge(status: Json) -> Verdict:
    match status.get("jobStatus") or "":
        case "":
            return queued("waiting for the Dask operator")
        case "JobCreated" | "ClusterCreated":
            return starting("the Dask cluster is being created")
        case "Successful":
            return succeeded()
        case "Failed":
            return failed("the Dask job has failed")
    return running("the Dask job is running")


def page(status: Json) -> str:
    name = status.get("clusterName")
    return f"Dask dashboard (in-cluster): http://{name}-scheduler:{_PORTS['dashboard']}/status" if name else ""


DASK = Kind(
    task_type="dask",
    kind="DaskJob",
    resource=Resource("kubernetes.dask.org", "v1", "daskjobs"),
    operator="the Dask operator",
    guide="https://kubernetes.dask.org/en/latest/installing.html",
    # The name of a worker has 26 characters more, and is the value of a label.
    longest_name=37,
    build=build,
    judge=judge,
    page=page,
    runner=lambda status: status.get("jobRunnerPodName") or "",
)
