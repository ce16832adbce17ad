"""What the loss of Ray's head pod means for the action. The tests play KubeRay on a real API server."""

import pytest

from wingbeat.plugins.operators import RAY
from wingbeat.resources import ActionPhase, ErrorKind

from .jobs import Operator
from .test_operators import RAY_TASK

pytestmark = [pytest.mark.kubernetes, pytest.mark.usefixtures("operator_resources"), pytest.mark.timeout(400)]


async def start(cluster, status, phase):
    kuberay = Operator(cluster, RAY)
    await cluster.create(**RAY_TASK)
    job = await kuberay.job()
    await kuberay.makes_pod("head", job["spec"]["rayClusterSpec"]["headGroupSpec"]["template"], job)
    await kuberay.says(jobDeploymentStatus=status)
    await cluster.phase(phase)
    return kuberay


async def delete_head(cluster):
    await cluster.client.request("DELETE", f"/api/v1/namespaces/{cluster.namespace}/pods/head")

    async def gone():
        return cluster.plugin.cluster.pods.cache.get("head") is None

    await cluster.until(gone, "the engine has seen the deletion")


async def test_a_head_that_crashes_at_start_up_fails_the_task_although_it_is_replaced(cluster, monkeypatch):
    kuberay = await start(cluster, "Initializing", ActionPhase.INITIALIZING)
    with monkeypatch.context() as patch:  # The pod is gone before the next reconcile.
        patch.setattr(cluster.plugin.cluster.pods, "requeue", lambda uid: None)
        await cluster.ends("head", container="ray-head", exit_code=127, message="ray: command not found")
        await delete_head(cluster)
    await kuberay.says(message="replacing the head")
    error = (await cluster.phase(ActionPhase.FAILED)).error
    assert (error.code, error.kind) == ("ExitCode127", ErrorKind.USER)
    assert error.message.startswith("ray-head failed in pod head")
    assert "ray: command not found" in error.message


async def test_a_head_out_of_memory_is_the_cause_of_the_failed_job(cluster):
    kuberay = await start(cluster, "Running", ActionPhase.RUNNING)
    await cluster.stop()
    await cluster.ends("head", container="ray-head", exit_code=137, reason="OOMKilled")
    await kuberay.says(jobDeploymentStatus="Failed", reason="SubmissionFailed")
    cluster.new_engine()
    await cluster.start()
    assert (await cluster.phase(ActionPhase.FAILED)).error.code == "OOMKilled"


async def test_a_deleted_head_costs_no_retry(cluster):
    kuberay = await start(cluster, "Running", ActionPhase.RUNNING)
    await delete_head(cluster)
    await kuberay.says("r1-a0-0-g1", jobDeploymentStatus="Running")
    assert (await cluster.phase(ActionPhase.RUNNING)).attempts == 1


async def test_the_clean_up_after_a_failed_job_does_not_hide_its_error(cluster):
    kuberay = await start(cluster, "Running", ActionPhase.RUNNING)
    await kuberay.says(jobDeploymentStatus="Failed", reason="AppFailed", message="exit code 3")
    await delete_head(cluster)
    assert "exit code 3" in (await cluster.phase(ActionPhase.FAILED)).error.message


async def test_a_suspended_job_resumes_without_a_new_launch(cluster):
    kuberay = await start(cluster, "Running", ActionPhase.RUNNING)
    await kuberay.says(jobDeploymentStatus="Suspending")
    await delete_head(cluster)

    async def suspended():
        (condition,) = (await cluster.store.list()).items[0].status.conditions
        return "is suspended" in condition.message

    await kuberay.says(jobDeploymentStatus="Suspended")
    await cluster.until(suspended, "the action waits")
    await kuberay.says(jobDeploymentStatus="Running")
    await kuberay.says(jobDeploymentStatus="Failed", reason="AppFailed", message="same launch")
    assert "same launch" in (await cluster.phase(ActionPhase.FAILED)).error.message
