"""Dask tasks as DaskJobs."""

from __future__ import annotations

from typing import Any

import pytest
from flyteidl2.core import tasks_pb2
from flyteidl2.plugins import dask_pb2

from wingbeat.plugins.operators import DASK
from wingbeat.resources import PluginPhase

from .support import build, container, env, task


def resources(cpu: str, memory: str) -> tasks_pb2.Resources:
    entry = tasks_pb2.Resources.ResourceEntry
    return tasks_pb2.Resources(
        limits=[
            entry(name=tasks_pb2.Resources.CPU, value=cpu),
            entry(name=tasks_pb2.Resources.MEMORY, value=memory),
        ]
    )


def test_the_task_runs_beside_a_scheduler_and_workers_of_the_size_that_it_asks_for():
    workers = dask_pb2.DaskWorkerGroup(number_of_workers=3, image="example/worker:1", resources=resources("2", "4Gi"))
    spec = build(DASK, task(DASK, dask_pb2.DaskJob(workers=workers)))["spec"]
    runner = container(spec["job"], "job-runner")
    assert runner["args"][0] == "a0"
    cluster = spec["cluster"]["spec"]
    assert container(cluster["scheduler"], "scheduler")["args"] == ["dask", "scheduler"]
    assert cluster["worker"]["replicas"] == 3
    worker = container(cluster["worker"], "worker")
    assert worker["image"] == "example/worker:1"
    assert worker["args"][-4:] == ["--nthreads", "2", "--memory-limit", str(4 * 2**30)]


def test_the_scheduler_is_found_by_the_name_of_the_job():
    made = build(DASK, task(DASK, dask_pb2.DaskJob()))
    service = made["spec"]["cluster"]["spec"]["scheduler"]["service"]
    assert service["selector"]["dask.org/cluster-name"] == made["metadata"]["name"]


def test_the_runner_waits_for_a_slow_scheduler_unless_the_task_sets_its_own_timeout():
    name, made = "DASK_DISTRIBUTED__COMM__TIMEOUTS__CONNECT", task(DASK, dask_pb2.DaskJob())
    assert env(container(build(DASK, made)["spec"]["job"], "job-runner"))[name] == "600s"
    made.container.env.add(key=name, value="5s")
    assert env(container(build(DASK, made)["spec"]["job"], "job-runner"))[name] == "5s"


def test_only_the_task_itself_ends():
    spec = build(DASK, task(DASK, dask_pb2.DaskJob()))["spec"]
    pods = (spec["job"], spec["cluster"]["spec"]["scheduler"], spec["cluster"]["spec"]["worker"])
    assert [pod["spec"]["restartPolicy"] for pod in pods] == ["Never", "Always", "Always"]


@pytest.mark.parametrize(
    ("status", "phase"),
    [
        ({}, PluginPhase.QUEUED),
        ({"jobStatus": "JobCreated"}, PluginPhase.INITIALIZING),
        ({"jobStatus": "ClusterCreated"}, PluginPhase.INITIALIZING),
        ({"jobStatus": "Running"}, PluginPhase.RUNNING),
        ({"jobStatus": "Successful"}, PluginPhase.SUCCESS),
        ({"jobStatus": "Failed"}, PluginPhase.RETRYABLE_FAILURE),
    ],
)
def test_a_status_of_the_operator_is_a_phase(status: Any, phase: PluginPhase):
    assert DASK.judge(status).phase is phase
