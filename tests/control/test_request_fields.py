"""Fields that Wingbeat does not know or implement. Newer ones have the numbers and names of flyteidl2 2.0.57, and are
given as wire bytes or JSON, so these tests hold whichever flyteidl2 is installed."""

import json

import flyte
import httpx
import pytest
from connectrpc.errors import ConnectError
from flyte._internal.runtime.resources_serde import get_proto_extended_resources
from flyteidl2.cluster.payload_pb2 import SelectClusterRequest
from flyteidl2.cluster.service_connect import ClusterServiceClient
from flyteidl2.common.identifier_pb2 import TriggerName
from flyteidl2.settings.settings_service_pb2 import CreateSettingsRequest
from flyteidl2.task.task_service_pb2 import DeployTaskRequest
from flyteidl2.workflow.run_service_pb2 import ListActionsRequest
from google.protobuf import descriptor_pool
from google.protobuf.json_format import MessageToDict
from structlog.testing import capture_logs
from tests.plugins.pod.support import context

import wingbeat.apps.api  # noqa: F401 (loads the messages of apps)
from wingbeat.execution.fields.baseline import BASELINE
from wingbeat.execution.fields.rules import RULES, rules_for
from wingbeat.plugins.reusable.pool import environment_of
from wingbeat.resources import ActionPhase

on_pods = pytest.mark.parametrize("more_settings", [{"start_command": "wingbeat serve"}], ids=["pods"])
TASK = {"org": "local", "project": "default", "domain": "development", "name": "env.main", "version": "v1"}
TRIGGER = TriggerName(org="local", project="default", domain="development", task_name="env.main", name="t")
GVISOR, REUSABLE = 4, 3


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def wire(number, value):
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    return varint(number << 3 | 2) + varint(len(value)) + value


NAMESPACE = wire(21, wire(1, b"team"))


async def warnings(plane, run):
    attempts = await plane.control.records.attempts(plane.id(run))
    return [reason.message for attempt in attempts for reason in attempt.reasons if reason.warning]


async def ignored(plane, run):
    return sorted(message.partition(" is ignored: ")[0] for message in await warnings(plane, run))


async def post(plane, method, body):
    async with httpx.AsyncClient(trust_env=False) as client:
        return await client.post(f"{plane.url}/flyteidl2.{method}", json=body)


def with_resources(spec, **resources):
    spec.task_template.extended_resources.CopyFrom(get_proto_extended_resources(flyte.Resources(**resources)))
    return spec


def test_every_field_of_the_installed_flyteidl2_is_in_the_baseline_or_has_a_rule():
    pool, undecided = descriptor_pool.Default(), []
    for name, numbers in BASELINE.items():
        try:
            fields = pool.FindMessageTypeByName(name).fields
        except KeyError:
            pool.FindEnumTypeByName(name)
            continue
        undecided += [f.full_name for f in fields if f.number not in numbers and not rules_for(name, f.number)]
    assert undecided == []
    for rule in RULES:
        message, _, name = f"flyteidl2.{rule.field}".rpartition(".")
        field = pool.FindMessageTypeByName(message).fields_by_number.get(rule.number)
        assert message in BASELINE
        assert field.name == name if field else rule.number not in BASELINE[message]


async def test_ordinary_and_empty_fields_cause_no_warning(plane, make):
    request = plane.create_request("r", task_spec=with_resources(make.task_spec(), gpu=1, shm="auto"))
    request.task_spec.task_template.metadata.debuggable = True
    request.task_spec.task_template.worker_kind = REUSABLE
    request.run_spec.cluster_pool = "default"
    request.run_spec.MergeFromString(wire(21, b"") + wire(900, 0))
    await plane.runs.create_run(request)
    await plane.enqueue("r", "child")
    assert await warnings(plane, "r") == []


async def test_unknown_fields_and_enum_values_are_named_on_the_run(plane):
    request = plane.create_request("r")
    request.MergeFromString(wire(900, b"confidential"))
    request.run_spec.cache_config.cache_lookup_scope = 77
    request.task_spec.task_template.container.MergeFromString(wire(901, 1))
    await plane.runs.create_run(request)
    assert await ignored(plane, "r") == [
        "field 900 of workflow.CreateRunRequest",
        "task env.main: field 901 of core.Container",
        "value 77 of task.CacheConfig.cache_lookup_scope",
    ]


async def test_one_machine_warns_about_devices_and_placement(plane, make):
    spec = with_resources(make.task_spec(), gpu=flyte.GPU("A100", 1, "1g.5gb"), shm="8Gi")
    spec.task_template.custom.update({"nprocPerNode": 1, "interconnect": "EFA"})
    request = plane.create_request("r", task_spec=spec, run_spec={"cluster_pool": "gpu"})
    request.run_spec.MergeFromString(NAMESPACE)
    await plane.runs.create_run(request)
    assert await ignored(plane, "r") == [
        "cluster pool 'gpu'",
        "task env.main: accelerator partition '1g.5gb'",
        "task env.main: accelerator type 'nvidia-tesla-a100'",
        "task env.main: shared memory size '8Gi'",
        "task env.main: the interconnect",
        "the Kubernetes namespace",
    ]


@on_pods
async def test_pods_get_their_devices_without_a_warning(plane, make):
    await plane.create("r", task_spec=with_resources(make.task_spec(), gpu=flyte.AMD_GPU("MI300X"), shm="8Gi"))
    assert await warnings(plane, "r") == []


@on_pods
@pytest.mark.parametrize(
    ("path", "data", "key", "value", "refusal"),
    [
        ("run_spec", NAMESPACE, "k8sMetadata", {"namespace": "team"}, "the Kubernetes namespace"),
        ("task_spec.task_template", wire(20, GVISOR), "worker_kind", "WORKER_KIND_GVISOR", "env.main: worker kind"),
        ("task_spec.task_template", wire(20, 1), "worker_kind", "WORKER_KIND_SANDBOX", "env.main: worker kind"),
        (
            "task_spec.task_template.extended_resources.gpu_accelerator",
            wire(4, 5),
            "deviceClass",
            "APPLE_SILICON",
            "device class",
        ),
    ],
    ids=["namespace", "isolation", "orchestrator", "device class"],
)
async def test_what_changes_where_or_what_runs_is_refused_in_both_codecs(plane, path, data, key, value, refusal):
    request = message = plane.create_request("r")
    body = part = MessageToDict(request, preserving_proto_field_name=True)
    for name in path.split("."):
        message, part = getattr(message, name), part.setdefault(name, {})
    message.MergeFromString(data)
    part[key] = value
    with pytest.raises(ConnectError, match=f"{refusal}.* is not supported"):
        await plane.runs.create_run(request)
    answer = (await post(plane, "workflow.RunService/CreateRun", body)).json()
    assert answer["code"] == "invalid_argument"
    assert refusal in answer["message"]
    assert (await plane.store.list()).items == []


async def test_a_fan_out_warns_once_on_the_run_and_leaves_its_phase_alone(plane, make):
    await plane.create("r", task_spec=with_resources(make.task_spec(), shm="1Gi"))
    await plane.happens("r", "a0", ActionPhase.FAILED, final=False)
    await plane.happens("r", "a0", ActionPhase.RUNNING, attempt=2)
    for name, parent in (("a", "a0"), ("b", "a0"), ("c", "a")):
        await plane.enqueue("r", name, parent, task={"spec": with_resources(make.task_spec("env.child"), shm="2Gi")})
    await plane.enqueue("r", "same", task={"spec": with_resources(make.task_spec(), shm="1Gi"), "queue": "none"})
    found = await ignored(plane, "r")
    assert found[0].startswith("queue 'none' not found")
    assert found[1:] == ["task env.child: shared memory size '2Gi'", "task env.main: shared memory size '1Gi'"]
    record = await plane.control.records.get(plane.id("r"))
    assert (record.phase, record.attempts) == (ActionPhase.RUNNING, 2)


async def test_a_child_that_needs_isolation_is_refused(plane, make):
    await plane.create("r")
    spec = make.task_spec("env.child")
    spec.task_template.worker_kind = GVISOR
    with pytest.raises(ConnectError, match=r"task env\.child: worker kind .* is not supported"):
        await plane.enqueue("r", "child", task={"spec": spec})


@on_pods
async def test_a_deployment_is_refused_but_one_that_is_stored_keeps_running(plane, make, monkeypatch):
    request = DeployTaskRequest(task_id=TASK, spec=make.task_spec(), triggers=[{"name": "t"}])
    request.spec.task_template.worker_kind = GVISOR
    request.triggers[0].spec.run_spec.MergeFromString(NAMESPACE)
    with pytest.raises(ConnectError, match=r"worker kind .* is not supported.*namespace is not supported"):
        await plane.tasks.deploy_task(request)
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr("wingbeat.control.deployments.tasks.admit", lambda *_: [])
        await plane.tasks.deploy_task(request)
    # An artifact trigger repeats its stored RunSpec in the request.
    await plane.create("fired", trigger_name=TRIGGER, run_spec=request.triggers[0].spec.run_spec)
    await plane.enqueue("fired", "child", task={"spec": request.spec})
    isolation, namespace = await ignored(plane, "fired")
    assert isolation.startswith("task env.main: worker kind")
    assert namespace == "the Kubernetes namespace"


async def test_unknown_json_fields_of_a_deployment_are_reported_on_its_runs(plane, make):
    body = {"taskId": TASK, "spec": MessageToDict(make.task_spec()), "canary": True, "unset": {"flag": False}}
    body["spec"]["taskTemplate"]["container"]["env"] = [{"key": "A", "value": "1", "fromVault": "x"}]
    body["triggers"] = [{"name": "t", "spec": {"jitter": "5s"}}]
    assert (await post(plane, "task.TaskService/DeployTask", body)).status_code == 200
    await plane.create("r", trigger_name=TRIGGER)
    assert await ignored(plane, "r") == [
        "field jitter of task.TaskTriggerSpec",
        "task env.main: field canary of task.DeployTaskRequest",
        "task env.main: field fromVault of core.KeyValuePair",
    ]


async def test_a_trigger_of_an_unknown_type_is_refused(plane):
    body = {"name": MessageToDict(TRIGGER), "automationSpec": {"type": "TYPE_WEBHOOK"}}
    answer = await post(plane, "trigger.TriggerService/DeployTrigger", body)
    assert "trigger type 'TYPE_WEBHOOK' is not supported" in answer.json()["message"]


async def test_a_trigger_that_is_pinned_to_a_version_runs_that_version(plane, make):
    pinned = DeployTaskRequest(task_id={**TASK, "version": "v2"}, spec=make.task_spec(version="v2"))
    pinned.triggers.add(name="t").spec.MergeFromString(wire(6, b"v1"))
    with pytest.raises(ConnectError, match="version 'v1' not found"):
        await plane.tasks.deploy_task(pinned)
    await plane.tasks.deploy_task(DeployTaskRequest(task_id=TASK, spec=make.task_spec()))
    await plane.tasks.deploy_task(pinned)
    await plane.create("r", trigger_name=TRIGGER)
    assert (await plane.control.records.get(plane.id("r"))).task.version == "v1"
    assert await warnings(plane, "r") == []


def test_named_pools_do_not_share_workers(make):
    keys = set()
    for named in (b"", wire(7, b"a"), wire(7, b"b"), wire(7, b"a") + wire(8, b"2")):
        template = make.task_spec().task_template
        template.reuse_policy.MergeFromString(named)
        attempt = context(template)
        attempt.action.spec.task_template = template.SerializeToString()
        keys.add(environment_of(attempt).key)
    assert len(keys) == 4


@on_pods
async def test_settings_refuse_a_namespace_and_report_the_rest_on_runs(plane):
    request = CreateSettingsRequest(key={"domain": "development"})
    request.settings.security.MergeFromString(wire(2, wire(1, 2) + wire(2, b"team")))
    with pytest.raises(ConnectError, match="namespace is not supported"):
        await plane.settings.create_settings(request)
    request.ClearField("settings")
    request.settings.security.MergeFromString(wire(2, wire(1, 1)))
    request.settings.MergeFromString(wire(10, wire(1, wire(1, 2) + wire(2, 30))))
    await plane.settings.create_settings(request)
    await plane.create("r")
    assert await ignored(plane, "r") == ["the log retention setting"]


async def test_a_filter_that_would_be_ignored_is_refused(plane):
    request = ListActionsRequest(run_id=plane.run_id("r"))
    request.MergeFromString(wire(3, wire(4, b"gpu")))
    with pytest.raises(ConnectError, match="filtering by queue is not supported"):
        await plane.runs.list_actions(request)


async def test_the_cluster_pool_of_a_secret_command_is_logged(plane):
    with capture_logs() as logged:
        for pool in ("default", "gpu"):
            await ClusterServiceClient(plane.url).select_cluster(SelectClusterRequest(cluster_pool_id={"name": pool}))
    assert [line["event"].partition(":")[0] for line in logged if line["log_level"] == "warning"] == [
        "cluster pool 'gpu' is ignored"
    ]


@pytest.mark.parametrize(
    "note",
    [1, b"\xff", json.dumps(["flyteidl2.core.GPUAccelerator", "device_class", [1], True]).encode()],
    ids=["a number", "not JSON", "not base64"],
)
async def test_a_client_field_with_the_number_of_notes_is_only_an_unknown_field(plane, note):
    request = plane.create_request("r")
    request.MergeFromString(wire(2**29 - 1, note))
    await plane.runs.create_run(request)
    assert await ignored(plane, "r") == ["field 536870911 of workflow.CreateRunRequest"]
