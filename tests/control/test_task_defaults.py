"""Stored settings, written by the SDK's encoder, reach the pods and processes of a run."""

import msgspec
import pytest
from connectrpc.errors import ConnectError
from flyte.remote._settings import UNSET, Settings, _flat_to_proto
from flyteidl2.core.tasks_pb2 import Resources, TaskTemplate
from flyteidl2.settings.settings_service_pb2 import CreateSettingsRequest
from flyteidl2.task.task_service_pb2 import DeployTaskRequest
from tests.plugins.pod.support import CONTRACT, context

from wingbeat.plugins.common.defaults import ANNOTATION_TASK_DEFAULTS
from wingbeat.plugins.operators import spark
from wingbeat.plugins.operators.build import build_job
from wingbeat.plugins.pod import PodSettings, Role, build_pod
from wingbeat.plugins.reusable.pool import environment_of

PROJECT = {"domain": "development", "project": "default"}


@pytest.fixture
def more_settings():
    return {"start_command": "wingbeat serve"}


async def save(plane, values, **key):
    await plane.settings.create_settings(CreateSettingsRequest(key=key, settings=_flat_to_proto(values)))


async def attempt(plane, run, name="a0"):
    action = await plane.store.get(plane.id(run, name))
    return msgspec.structs.replace(context(TaskTemplate.FromString(action.spec.task_template)), action=action)


async def pod(plane, run, name="a0", **more):
    return build_pod(await attempt(plane, run, name), PodSettings(), CONTRACT, namespace="flyte", **more)["spec"]


def limits(spec, container=0):
    return spec["containers"][container]["resources"]["limits"]


def test_the_sdk_has_no_setting_that_the_server_does_not_know():
    assert len(Settings.available_keys()) == 21


async def test_scopes_merge_and_children_keep_the_values_from_the_start_of_the_run(plane):
    await save(plane, {"task_resource.min.cpu": "1", "task_resource.min.memory": "3Gi", "task_resource.min.gpu": "1"})
    await save(plane, {"task_resource.min.cpu": "2", "task_resource.min.gpu": UNSET}, domain="development")
    await plane.create("before")
    await save(plane, {"task_resource.min.cpu": "3"}, **PROJECT)
    await plane.enqueue("before", "child")
    await plane.create("after")
    assert limits(await pod(plane, "before", "child")) == {"cpu": "2", "memory": "3Gi"}
    assert limits(await pod(plane, "after")) == {"cpu": "3", "memory": "3Gi"}
    assert environment_of(await attempt(plane, "before")).key != environment_of(await attempt(plane, "after")).key


async def test_declared_values_beat_defaults_but_not_the_maximum(plane, make):
    names = {"security.service_account": "team", "pod_template_name": "team"}
    await save(plane, {"task_resource.min.cpu": "2", "task_resource.max.memory": "2Gi", **names})
    task = make.task_spec()
    task.task_template.metadata.pod_template_name = "own"
    task.task_template.container.resources.requests.add(name="CPU", value="100m")
    task.task_template.container.resources.requests.add(name="MEMORY", value="8Gi")
    run = {
        "security_context": {"run_as": {"k8s_service_account": "own"}},
        "annotations": {"values": {ANNOTATION_TASK_DEFAULTS: "{}"}},
    }
    await plane.create("run", task_spec=task, run_spec=run)
    spec = await pod(plane, "run")
    assert (limits(spec), spec["serviceAccountName"]) == ({"cpu": "100m", "memory": "2Gi"}, "own")
    assert (await attempt(plane, "run")).template.metadata.pod_template_name == "own"


async def test_the_maximum_covers_sidecars_job_workers_and_server_defaults(plane, make):
    await save(plane, {"task_resource.max.memory": "64Mi", "task_resource.min.cpu": "3", "task_resource.max.gpu": "1"})
    task = make.task_spec()
    task.task_template.k8s_pod.primary_container_name = "main"
    task.task_template.k8s_pod.pod_spec["containers"] = [
        {"name": "main", "resources": {"limits": {"nvidia.com/gpu": 4}}},
        {"name": "side", "resources": {"limits": {"memory": "1Gi"}}},
    ]
    await plane.create("run", task_spec=task)
    spec = await pod(plane, "run")
    assert [limits(spec), limits(spec, 1)] == [
        {"cpu": "3", "memory": "64Mi", "nvidia.com/gpu": "1"},
        {"memory": "64Mi"},
    ]
    worker = Role(container="worker", resources=Resources(requests=[{"name": "GPU", "value": "8"}]))
    assert limits(await pod(plane, "run", role=worker)) == limits(spec)


async def test_the_maximum_covers_spark_conf(plane, make):
    await save(plane, {"task_resource.max.memory": "2Gi", "task_resource.max.cpu": "2"})
    task = make.task_spec()
    conf = {"spark.executor.memory": "8g", "spark.executor.cores": "4", "spark.driver.memory": "1000M"}
    task.task_template.custom.update({"mainApplicationFile": "x.py", "sparkConf": conf})
    await plane.create("run", task_spec=task)
    spec = build_job(spark.SPARK, await attempt(plane, "run"), PodSettings(), CONTRACT, name="j", namespace="n").body[
        "spec"
    ]
    assert (spec["driver"]["memory"], spec["executor"]["memory"]) == ("1000M", "2048m")
    assert [spec["sparkConf"][f"spark.kubernetes.executor.{part}.cores"] for part in ("request", "limit")] == ["2", "2"]


@pytest.mark.parametrize(("gpus", "device", "placed"), [("1", "", True), ("0", "", False), ("1", "nvidia-t4", False)])
async def test_the_default_accelerator_is_for_gpu_tasks_that_name_none(plane, make, gpus, device, placed):
    await save(plane, {"task_resource.default_accelerator": "nvidia-l4"})
    task = make.task_spec()
    task.task_template.container.resources.requests.add(name="GPU", value=gpus)
    if device:
        task.task_template.extended_resources.gpu_accelerator.device = device
    await plane.create("run", task_spec=task)
    assert ("nvidia-l4" in str((await pod(plane, "run")).get("affinity"))) is placed


async def test_a_triggered_run_reads_the_current_settings(plane, make):
    id = {**PROJECT, "name": "env.main", "version": "v1"}
    schedule = {"type": "TYPE_SCHEDULE", "schedule": {"cron": {"expression": "0 0 1 1 *"}}}
    trigger = {"name": "yearly", "spec": {"inputs": make.inputs(n=1)}, "automation_spec": schedule}
    await plane.tasks.deploy_task(DeployTaskRequest(task_id=id, spec=make.task_spec(), triggers=[trigger]))
    await save(plane, {"security.service_account": "team"})
    await plane.create("run", trigger_name={**PROJECT, "task_name": "env.main", "name": "yearly"})
    assert (await pod(plane, "run"))["serviceAccountName"] == "team"


async def test_invalid_values_are_rejected_by_key(plane):
    for key, value in {
        "task_resource.min.memory": "4GB",
        "task_resource.min.gpu": "0.5",
        "task_resource.max.cpu": "0",
        "security.service_account": "Team A",
        "run.max_action_concurrency": 2**32,
        "environment_variables": {"A=B": "c"},
        "app.app_dns_strategy": "dataplane_specific",
    }.items():
        with pytest.raises(ConnectError, match=f"not saved: {key}"):
            await save(plane, {key: value})
    await save(plane, {"task_resource.min.memory": "", "app.app_dns_strategy": "shared"})


async def test_unusable_values_from_an_earlier_release_are_reported_and_skipped(plane):
    values = {"task_resource.max.memory": "4GB", "task_resource.mirror_limits_request": False}
    insert = "INSERT INTO settings (org, domain, project, version, body) VALUES ('local', '', '', 1, ?)"
    await plane.db.write(lambda c: c.execute(insert, (_flat_to_proto(values).SerializeToString(),)))
    await plane.create("run")
    (first,) = await plane.control.records.attempts(plane.id("run"))
    assert [each.message.split()[2] for each in first.reasons if each.warning] == list(values)
    assert ANNOTATION_TASK_DEFAULTS not in (await attempt(plane, "run")).action.metadata.annotations
