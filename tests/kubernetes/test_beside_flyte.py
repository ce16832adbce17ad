"""Checks before a take-over, adoption of Flyte's pods, and detection of its executor."""

import asyncio
import json
import uuid

import pytest
from flyteidl2.core.tasks_pb2 import TaskTemplate
from prometheus_client import REGISTRY
from tests.support.cli import Cli

from wingbeat.kubernetes import Client, Election
from wingbeat.kubernetes.client import MERGE
from wingbeat.plugins.pod.build import FINALIZER
from wingbeat.plugins.pod.watch import PODS
from wingbeat.resources import ActionPhase
from wingbeat.server.kubernetes import coexistence, handback
from wingbeat.server.kubernetes.preflight import CONFIG_MAPS, WEBHOOKS, Preflight
from wingbeat.settings.model import Settings
from wingbeat.stores.kubernetes import TASKACTIONS

from .test_finalizers import add_pod
from .world import idle_world, task_action

pytestmark = pytest.mark.kubernetes


@pytest.fixture
async def idle(client, namespace, tmp_path):
    async with idle_world(client, namespace, tmp_path) as world:
        yield world


async def flyte_pod(world, action, **spec):
    owner = {"apiVersion": "flyte.org/v1", "kind": "TaskAction", "name": "r1-a0", "uid": action.metadata.uid}
    metadata = {"name": "r1-a0-0", "labels": {"flyte.org/managed": "true", "attempt": "1"}, "ownerReferences": [owner]}
    await world.client.request("POST", PODS.path(world.namespace), body={"metadata": metadata, "spec": spec})


async def test_preflight_lists_obstacles_and_differences(idle, client, namespace, kubeconfig, tmp_path):
    data = {"001-plugins.yaml": "plugins: {k8s: {default-node-selector: {pool: a}, send-object-events: true}}"}
    await client.request("POST", CONFIG_MAPS.path(namespace), body={"metadata": {"name": "flyte"}, "data": data})
    container = {"name": "r1-a0-0", "image": "example/image:1", "env": [{"name": "TEAM", "value": "private"}]}
    await flyte_pod(
        idle,
        await idle.create(timeout=10),
        containers=[container],
        nodeSelector={"pool": "a"},
        serviceAccountName="etl",
    )
    await idle.create("query", task_type="bigquery")
    result = await asyncio.to_thread(Cli(tmp_path), "preflight", "--namespace", namespace, "--kubeconfig", kubeconfig)
    assert result.code == 1, result.err
    for words in (
        "nobody holds the lease",
        "plugins.k8s.send-object-events",
        'serviceAccountName "etl" becomes null',
        "no longer set: TEAM",
        "1 of type 'bigquery': only a connector's jobs are adopted",
        "1 with a timeout",
    ):
        assert words in result.out
    assert "nodeSelector" not in result.out and "private" not in result.out
    assert await idle.pods() == ["r1-a0-0"]


async def test_preflight_finds_pod_security_and_other_namespaces(idle, client, namespace):
    await idle.create()
    metadata = {"name": f"{namespace}-strict", "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}
    await client.request("POST", "/api/v1/namespaces", body={"metadata": metadata})
    await Election(client, namespace=metadata["name"], identity="flyte_x").acquire()
    results = await Preflight(client, Settings(namespace=metadata["name"])).run()
    failed = {check: detail for check, (level, detail, _) in results if level == "FAIL"}
    assert failed.keys() == {"pods", "actions"}
    assert "PodSecurity" in failed["pods"] and namespace in failed["actions"]


async def test_preflight_names_a_wrong_namespace_and_missing_settings(client, namespace, tmp_path):
    results = await Preflight(client, Settings(namespace="flite")).run()
    assert [result[:2] for _, result in results[1:]] == [("FAIL", "namespace flite does not exist")]
    (tmp_path / "flyte.yaml").write_text("actions: {kubernetes: {namespace: ml}}")
    results = await Preflight(client, Settings(namespace=namespace, flyte_config=tmp_path / "flyte.yaml")).run()
    assert [result[:2] for check, result in results if check == "config"][1:] == [
        ("WARN", "Flyte's configuration gives no endpoint"),
        ("WARN", "Flyte's configuration gives no storage"),
        ("FAIL", "Flyte's TaskActions are in namespace ml"),
        ("FAIL", "Flyte's executor.leaderElect is not true"),
    ]


async def test_handback_warns_of_a_webhook_that_is_left(client, namespace, monkeypatch):
    monkeypatch.setattr(handback, "VACANT_SECONDS", 0)
    election, said = Election(client, namespace=namespace, identity="one_1", pin=True), []
    await election.acquire()
    await election.release()
    await client.request("POST", WEBHOOKS.path(), body={"metadata": {"name": f"wingbeat-secrets.{namespace}"}})
    await handback.hand_back(client, namespace, said.append)
    assert said[-1].endswith(f"kubectl delete mutatingwebhookconfiguration wingbeat-secrets.{namespace}")


async def test_handback_leaves_no_finalizer_on_a_pod(client, namespace, monkeypatch):
    monkeypatch.setattr(handback, "VACANT_SECONDS", 0)
    election = Election(client, namespace=namespace, identity="one_1", pin=True)
    await election.acquire()
    await election.release()
    for name, labels in (("adoptable", {}), ("relaunched", {"wingbeat.dev/relaunched": "true"})):
        await add_pod(client, namespace, name, labels={"flyte.org/managed": "true", **labels}, finalizers=[FINALIZER])
    await handback.hand_back(client, namespace, print)
    (pod,) = json.loads(await client.request("GET", PODS.path(namespace)))["items"]
    assert (pod["metadata"]["name"], pod["metadata"].get("finalizers")) == ("adoptable", None)


async def test_serve_refuses_flytes_namespace_before_it_changes_anything(client, namespace, kubeconfig, tmp_path):
    await Election(client, namespace=namespace, identity=f"flyte_{uuid.uuid4()}").acquire()
    options = ["--namespace", namespace, "--kubeconfig", kubeconfig, "--host=127.0.0.1", "--database-actions"]
    options += ["--data-dir", tmp_path / "data", "--storage", tmp_path / "storage", "--endpoint=http://127.0.0.1:9"]
    result = await asyncio.to_thread(Cli(tmp_path), "serve", *options)
    assert result.code == 1 and "belongs to a Flyte installation" in result.err
    assert not (tmp_path / "data").exists()


async def test_an_adopted_pod_ends_with_its_primary_container(idle):
    containers = [{"name": name, "image": "i"} for name in ("side", "main")]
    template = TaskTemplate(type="python", config={"primary_container_name": "main"})
    template.k8s_pod.pod_spec.update({"containers": containers})
    action = task_action(storage=idle.storage)
    action.spec.task_template = template.SerializeToString()
    await flyte_pod(idle, await idle.add(action), containers=containers)
    side, main = ({**each, "state": {"running": {}}} for each in containers)
    await idle.report("r1-a0-0", phase="Running", containerStatuses=[side, main])
    await idle.start()
    try:
        await idle.phase(ActionPhase.RUNNING)
        assert (await idle.pod())["metadata"]["annotations"] == {"primary_container_name": "main"}
        await idle.report("r1-a0-0", containerStatuses=[side, {**main, "state": {"terminated": {"exitCode": 3}}}])
        await idle.phase(ActionPhase.FAILED)
    finally:
        await idle.stop()


async def test_another_writer_of_the_status_is_noticed(cluster, client, namespace, monkeypatch):
    monkeypatch.setattr(coexistence, "CHECK_SECONDS", 0.05)
    watching = asyncio.create_task(coexistence.watch_writers(cluster.own, namespace))
    await cluster.create()
    await cluster.runs()
    await cluster.phase(ActionPhase.RUNNING)
    path = TASKACTIONS.path(namespace, "r1-a0", "status")
    assert REGISTRY.get_sample_value("wingbeat_foreign_writers") == 0

    async def noticed():
        version = json.loads(await flyte.request("GET", path))["status"].get("pluginPhaseVersion", 0)
        await flyte.request("PATCH", path, body={"status": {"pluginPhaseVersion": version + 1}}, content_type=MERGE)
        return REGISTRY.get_sample_value("wingbeat_foreign_writers")

    async with Client(client.credentials, agent="flyte/v0.0.0") as flyte:
        assert await cluster.until(noticed, "the writer is counted") == 1
    watching.cancel()


async def test_serve_neither_abandons_actions_nor_competes_for_flytes_lease(idle, client, namespace):
    in_database, in_cluster = (Settings(namespace=namespace, database_actions=each) for each in (True, False))
    assert await coexistence.serve_conflict(client, in_database) == ""
    await idle.create()
    assert "would abandon" in await coexistence.serve_conflict(client, in_database)
    assert await coexistence.serve_conflict(client, in_cluster) == ""
    await Election(client, namespace=namespace, identity=f"flyte_{uuid.uuid4()}").acquire()
    assert "belongs to a Flyte installation" in await coexistence.serve_conflict(client, in_cluster)


async def test_the_controller_refuses_a_flyte_configuration_without_leader_election(namespace, kubeconfig, tmp_path):
    (config := tmp_path / "flyte.yaml").write_text("executor: {}")
    options = ["--namespace", namespace, "--kubeconfig", kubeconfig, "--host=127.0.0.1", "--flyte-config", config]
    options += ["--storage", tmp_path / "storage", "--endpoint=http://127.0.0.1:9"]
    result = await asyncio.to_thread(Cli(tmp_path), "controller", *options)
    assert result.code == 1 and "leaderElect" in result.err


async def test_the_controller_refuses_an_executor_that_works_without_the_lease(idle, client, namespace, tmp_path):
    (config := tmp_path / "flyte.yaml").write_text("executor: {leaderElect: true}")
    with_config, without = Settings(namespace=namespace, flyte_config=config), Settings(namespace=namespace)
    await idle.create()
    assert await coexistence.controller_conflict(client, with_config) == ""
    async with Client(client.credentials, agent="flyte/v0.0.0") as flyte:
        path = TASKACTIONS.path(namespace, "r1-a0", "status")
        await flyte.request("PATCH", path, body={"status": {"pluginPhaseVersion": 1}}, content_type=MERGE)
    for settings in (with_config, without):
        assert "without the leader lease" in await coexistence.controller_conflict(client, settings)
    await Election(client, namespace=namespace, identity=f"flyte_{uuid.uuid4()}").acquire()
    assert await coexistence.controller_conflict(client, without) == ""
