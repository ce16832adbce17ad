"""Actions as jobs of operators, on a real API server with their own definitions. The tests are the operators."""

from __future__ import annotations

import copy
import json
import shlex
from typing import Any

import msgspec
import pytest
from flyteidl2.core import tasks_pb2
from flyteidl2.plugins import clustered_pb2, dask_pb2, ray_pb2, spark_pb2
from flyteidl2.plugins.kubeflow import mpi_pb2 as kubeflow_mpi
from flyteidl2.plugins.kubeflow import pytorch_pb2, tensorflow_pb2
from tests.plugins.operators.support import SENT, build_all, sent

from wingbeat.execution import output_prefix
from wingbeat.kubernetes import Resource
from wingbeat.kubernetes.client import MERGE, STRICT
from wingbeat.plugins.operators import DASK, JOBSET, MPI, PYTORCH, RAY, SPARK, TENSORFLOW, Kind
from wingbeat.plugins.operators.ray import CLUSTERS
from wingbeat.plugins.pod import PodSettings
from wingbeat.resources import ActionPhase, ErrorKind

from .jobs import Operator
from .world import RUN, World

pytestmark = [
    pytest.mark.kubernetes,
    pytest.mark.usefixtures("operator_resources"),
    # The first test waits for eight large definitions.
    pytest.mark.timeout(400),
]

WORKERS = ray_pb2.WorkerGroupSpec(group_name="w", replicas=1)
RAY_TASK = {"task_type": "ray", "custom": ray_pb2.RayJob(ray_cluster=ray_pb2.RayCluster(worker_group_spec=[WORKERS]))}


_AT = "2026-01-02T03:04:05Z"


def _conditions(**holding: bool) -> Any:
    """As Kubeflow's operator and JobSet write them."""
    return [
        {"type": name, "status": str(holds), "reason": name, "message": "told", "lastTransitionTime": _AT}
        for name, holds in holding.items()
    ]


def _training(**holding: bool) -> Any:
    return {"conditions": _conditions(**holding), "replicaStatuses": {}}


def _spark(state: str) -> Any:
    return {"applicationState": {"state": state}, "driverInfo": {}}


def _job_set(ready: int, **holding: bool) -> Any:
    counts = {"ready": ready, "succeeded": 0, "failed": 0, "active": 1, "suspended": 0}
    return {"replicatedJobsStatus": [{"name": "workers", **counts}], "conditions": _conditions(**holding)}


_WORKERS = {"worker_replicas": {"replicas": 2}}
KINDS: list[tuple[Kind, Any, Any, Any, Any]] = [
    (
        SPARK,
        spark_pb2.SparkJob(mainApplicationFile="local:///runtime.py", sparkConf={"spark.executor.instances": "2"}),
        _spark("RUNNING"),
        _spark("COMPLETED"),
        _spark("FAILED"),
    ),
    (
        DASK,
        dask_pb2.DaskJob(workers={"number_of_workers": 2}),
        {"jobStatus": "Running"},
        {"jobStatus": "Successful"},
        {"jobStatus": "Failed"},
    ),
    *(
        (
            kind,
            custom,
            _training(Created=True, Running=True),
            _training(Created=True, Running=False, Succeeded=True),
            _training(Created=True, Running=False, Failed=True),
        )
        for kind, custom in (
            (
                PYTORCH,
                pytorch_pb2.DistributedPyTorchTrainingTask(
                    **_WORKERS, elastic_config={"min_replicas": 1, "max_replicas": 2, "rdzv_backend": "c10d"}
                ),
            ),
            (MPI, kubeflow_mpi.DistributedMPITrainingTask(**_WORKERS, slots=1)),
            (TENSORFLOW, tensorflow_pb2.DistributedTensorflowTrainingTask(**_WORKERS)),
        )
    ),
    (
        JOBSET,
        clustered_pb2.ClusteredTaskSpec(
            replicas=2, nproc_per_node=1, failure_policy={"max_restarts": 1, "restart_on_host_maintenance": True}
        ),
        _job_set(1),
        _job_set(0, Completed=True),
        _job_set(0, Failed=True),
    ),
]


@pytest.mark.parametrize(("kind", "custom", "running", "done", "broken"), KINDS, ids=[row[0].kind for row in KINDS])
async def test_a_task_goes_through_the_phases_of_its_job(
    cluster: World, kind: Kind, custom: Any, running: Any, done: Any, broken: Any
) -> None:
    operator = Operator(cluster, kind)
    action = await cluster.create(retries=1, task_type=kind.task_type, custom=custom)
    job = await operator.job()
    assert job["metadata"]["ownerReferences"][0]["uid"] == action.metadata.uid
    await operator.says(**running)
    await cluster.phase(ActionPhase.RUNNING)
    await operator.says(**broken)
    await operator.says("r1-a0-1", **running)
    prefix = output_prefix(
        action.spec.run_output_base,
        namespace="flyte",
        object_name="r1-a0",
        action="a0",
        attempt=2,
        root=cluster.storage.base_uri,
    )
    await cluster.storage.put(f"{prefix}/outputs.pb", b"")
    await operator.says("r1-a0-1", **done)
    record = await cluster.phase(ActionPhase.SUCCEEDED)
    assert record.attempts == 2
    first, _ = await cluster.records.attempts(record.id)
    assert first.error is not None
    assert "has failed" in first.error.message


@pytest.mark.parametrize("name", SENT)
async def test_jobs_of_what_the_sdk_sends_are_as_their_definitions_say(cluster: World, name: str) -> None:
    template = sent(name)
    (kind,) = (kind for kind in cluster.kinds if kind.task_type == template.type)
    built = build_all(kind, template)
    for body, resource in ((built.body, kind.resource), *((need, kind.shared) for need in built.needs)):
        assert resource is not None
        body["metadata"]["namespace"] = cluster.namespace
        await cluster.client.request("POST", resource.path(cluster.namespace), query=STRICT, body=body)


@pytest.fixture
def kuberay(cluster: World) -> Operator:
    return Operator(cluster, RAY)


async def _writes_outputs(cluster: World, job: Any) -> None:
    """What the task does on the head of its cluster."""
    await cluster.storage.put(shlex.split(job["spec"]["entrypoint"])[-1] + "/outputs.pb", b"")


async def test_a_kuberay_without_tokens_still_gets_its_job(cluster, kuberay):
    path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/rayjobs.ray.io"
    current = json.loads(await cluster.client.request("GET", path))["spec"]["versions"]
    older = copy.deepcopy(current)
    (schema,) = (each["schema"]["openAPIV3Schema"] for each in older if each["name"] == "v1")
    del schema["properties"]["spec"]["properties"]["rayClusterSpec"]["properties"]["authOptions"]
    probe = build_all(RAY, sent("ray")).body
    probe["metadata"] |= {"name": "probe", "namespace": cluster.namespace}

    async def install(versions):
        async def served():
            jobs = RAY.resource.path(cluster.namespace)
            stored = await cluster.client.request("POST", jobs, query={"dryRun": "All"}, body=probe)
            return (b"authOptions" in stored) == (versions is current)

        await cluster.client.request("PATCH", path, body={"spec": {"versions": versions}}, content_type=MERGE)
        await cluster.until(served, "the definition is in effect")

    try:
        await install(older)
        await cluster.create(**RAY_TASK)
        assert "authOptions" not in (await kuberay.job())["spec"]["rayClusterSpec"]
    finally:
        await install(current)


async def test_a_ray_task_goes_through_the_phases_of_its_job(cluster: World, kuberay: Operator) -> None:
    action = await cluster.create(**RAY_TASK)
    job = await kuberay.job()
    assert job["metadata"]["ownerReferences"][0]["uid"] == action.metadata.uid
    assert job["spec"]["rayClusterSpec"]["workerGroupSpecs"][0]["groupName"] == "w"
    await kuberay.says(jobDeploymentStatus="Initializing")
    await cluster.phase(ActionPhase.INITIALIZING)
    await kuberay.says(jobDeploymentStatus="Running", dashboardURL="head:8265")
    await cluster.phase(ActionPhase.RUNNING)
    await kuberay.says(jobStatus="RUNNING")
    await _writes_outputs(cluster, job)
    await kuberay.says(jobDeploymentStatus="Complete", jobStatus="SUCCEEDED")
    record = await cluster.phase(ActionPhase.SUCCEEDED)
    assert record.output_uri.endswith("/runs/r1/a0/1")
    (attempt,) = await cluster.records.attempts(record.id)
    assert ["http://head:8265" in reason.message for reason in attempt.reasons].count(True) == 1
    assert await kuberay.find() is not None, "logs are read from its pods"


async def test_a_failed_job_is_followed_by_one_of_its_own_and_the_error_tells_of_its_pod(
    cluster: World, kuberay: Operator
) -> None:
    await cluster.create(retries=1, **RAY_TASK)
    job = await kuberay.job()
    await kuberay.makes_pod("submitter", job["spec"]["submitterPodTemplate"], job)
    await cluster.ends("submitter", container="ray-job-submitter", exit_code=3, message="last words")
    await kuberay.says(jobDeploymentStatus="Failed", reason="AppFailed", message="no more")
    await kuberay.says("r1-a0-1", jobDeploymentStatus="Failed", reason="AppFailed", message="no more")
    record = await cluster.phase(ActionPhase.FAILED)
    assert record.error is not None
    assert (record.attempts, record.error.message) == (2, "the Ray job has failed: AppFailed: no more")
    first, _ = await cluster.records.attempts(record.id)
    assert first.error is not None
    assert first.error.code == "ExitCode3"
    assert "last words" in first.error.message


async def test_a_job_that_somebody_deletes_is_made_again_once_its_pods_are_gone(
    cluster: World, kuberay: Operator
) -> None:
    await cluster.create(**RAY_TASK)
    job = await kuberay.job()
    await kuberay.makes_pod("head", job["spec"]["rayClusterSpec"]["headGroupSpec"]["template"], job)
    await kuberay.says(jobDeploymentStatus="Running")
    await cluster.phase(ActionPhase.RUNNING)
    path = RAY.resource.path(cluster.namespace, "r1-a0-0")
    await cluster.client.request("DELETE", path)

    async def waits() -> bool:
        (condition,) = (await cluster.store.get(RUN.action("a0"))).status.conditions
        return condition.message == "waiting for pod head to terminate"

    await cluster.until(waits, "the action waits for the pod")
    assert await kuberay.find("r1-a0-0-g1") is None
    await cluster.client.request("DELETE", f"/api/v1/namespaces/{cluster.namespace}/pods/head")
    await kuberay.says("r1-a0-0-g1", jobDeploymentStatus="Running")
    record = await cluster.phase(ActionPhase.RUNNING)
    assert record.attempts == 1


@pytest.mark.parametrize("owned", [True, False], ids=["", "its owner is elsewhere"])
async def test_deleting_an_action_ends_its_job(cluster: World, kuberay: Operator, owned: bool) -> None:
    await cluster.restart(PodSettings(disable_inject_owner_references=not owned))
    action = await cluster.create(**RAY_TASK)
    await kuberay.says(jobDeploymentStatus="Running")
    await cluster.phase(ActionPhase.RUNNING)
    await cluster.store.delete(action.id)
    await cluster.phase(ActionPhase.ABORTED)

    async def gone() -> bool:
        return await kuberay.find() is None and not (await cluster.store.list()).items

    await cluster.until(gone, "job and action are gone")


async def test_an_engine_that_starts_anew_goes_on_with_the_job_that_is_there(cluster: World, kuberay: Operator) -> None:
    await cluster.create(**RAY_TASK)
    await kuberay.says(jobDeploymentStatus="Running")
    await cluster.phase(ActionPhase.RUNNING)
    await cluster.stop()
    await _writes_outputs(cluster, await kuberay.job())
    cluster.new_engine()
    await cluster.start()
    await kuberay.says(jobDeploymentStatus="Complete", jobStatus="SUCCEEDED")
    await cluster.phase(ActionPhase.SUCCEEDED)


async def test_a_job_that_was_deleted_without_a_final_status_runs_again(cluster: World, kuberay: Operator) -> None:
    await cluster.create(**RAY_TASK)
    await kuberay.says(jobDeploymentStatus="Running")
    await cluster.phase(ActionPhase.RUNNING)
    await _writes_outputs(cluster, await kuberay.job())
    await cluster.client.request("DELETE", RAY.resource.path(cluster.namespace, "r1-a0-0"))
    await kuberay.says("r1-a0-0-g1", jobDeploymentStatus="Running")  # Its outputs may lack a killed worker's part.
    assert (await cluster.phase(ActionPhase.RUNNING)).attempts == 1


async def test_an_evicted_ray_head_costs_no_retry_even_if_it_is_gone_when_the_job_fails(cluster, kuberay):
    await cluster.create(**RAY_TASK)
    job = await kuberay.job()
    head = job["spec"]["rayClusterSpec"]["headGroupSpec"]["template"]
    await kuberay.makes_pod("head", {**head, "metadata": {**head["metadata"], "finalizers": ["test.dev/hold"]}}, job)
    await kuberay.says(jobDeploymentStatus="Running")
    await cluster.phase(ActionPhase.RUNNING)
    status = {
        "name": "ray-head",
        "image": "x",
        "imageID": "",
        "restartCount": 0,
        "ready": True,
        "state": {"running": {}},
    }
    target = {"type": "DisruptionTarget", "status": "True", "message": "drained"}
    await cluster.report("head", phase="Running", conditions=[target], containerStatuses=[status])
    pod = f"/api/v1/namespaces/{cluster.namespace}/pods/head"
    await cluster.client.request("DELETE", pod)

    async def given_up():
        return await kuberay.find() is None

    await cluster.until(given_up, "the job is deleted")
    await cluster.client.request("PATCH", pod, body={"metadata": {"finalizers": None}}, content_type=MERGE)
    await kuberay.says("r1-a0-0-g1", jobDeploymentStatus="Running")
    assert (await cluster.phase(ActionPhase.RUNNING)).attempts == 1


async def test_a_job_whose_image_cannot_be_had_fails_without_waiting_for_its_operator(
    cluster: World, kuberay: Operator
) -> None:
    await cluster.create(**RAY_TASK)
    job = await kuberay.job()
    await kuberay.makes_pod("head", job["spec"]["rayClusterSpec"]["headGroupSpec"]["template"], job)
    await kuberay.says(jobDeploymentStatus="Initializing")
    waiting = {"waiting": {"reason": "InvalidImageName", "message": "no such name"}}
    status = {"name": "ray-head", "image": "x", "imageID": "", "restartCount": 0, "ready": False, "state": waiting}
    scheduled = {"type": "PodScheduled", "status": "True"}
    await cluster.report("head", phase="Pending", conditions=[scheduled], containerStatuses=[status])
    record = await cluster.phase(ActionPhase.FAILED)
    assert record.error is not None
    assert record.error.code == "InvalidImageName"

    async def gone() -> bool:
        return await kuberay.find() is None

    await cluster.until(gone, "the job is gone")


async def test_a_task_whose_operator_is_not_there_fails_at_once_and_names_it(cluster: World) -> None:
    await cluster.stop()
    cluster.kinds = (msgspec.structs.replace(RAY, resource=Resource("ray.io", "v0", "rayjobs")),)
    cluster.new_engine()
    await cluster.start()
    await cluster.create(retries=3, **RAY_TASK)
    record = await cluster.phase(ActionPhase.FAILED)
    assert record.error is not None
    assert (record.error.code, record.error.kind, record.attempts) == ("OperatorMissing", ErrorKind.USER, 1)
    assert "KubeRay" in record.error.message
    assert "rayjobs.ray.io" in record.error.message


async def test_tasks_share_a_cluster_that_goes_when_nobody_has_used_it_for_a_while(
    cluster: World, kuberay: Operator
) -> None:
    plugin = next(each for each in cluster.operators if each.id == "ray")
    assert plugin.shared is not None
    plugin.shared.look_every = 0.05
    clusters = Operator(cluster, msgspec.structs.replace(RAY, kind="RayCluster", resource=CLUSTERS))
    for action in ("a0", "b"):
        await cluster.create(action, reuse=tasks_pb2.ReusePolicy(max_replicas=1), **RAY_TASK)
    jobs = {action: await kuberay.job(f"r1-{action}-0") for action in ("a0", "b")}
    ((shared,),) = {tuple(job["spec"]["clusterSelector"].values()) for job in jobs.values()}
    assert (await clusters.job(shared))["spec"]["workerGroupSpecs"][0]["groupName"] == "w"
    for action, job in jobs.items():
        assert await clusters.find(shared) is not None, "a job uses it"
        await _writes_outputs(cluster, job)
        await kuberay.says(f"r1-{action}-0", jobDeploymentStatus="Complete", jobStatus="SUCCEEDED")
        await cluster.phase(ActionPhase.SUCCEEDED, RUN.action(action))

    async def gone() -> bool:
        return await clusters.find(shared) is None

    await cluster.until(gone, "the idle cluster is gone")
