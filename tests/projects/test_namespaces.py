"""Run them with `.ci/run kubernetes-slow`."""

import base64
import json
import subprocess
import sys
from pathlib import Path

import httpx
import operator_definitions
import pytest
import yaml
from flyteidl2.core.security_pb2 import Secret
from flyteidl2.secret.payload_pb2 import CreateSecretRequest, DeleteSecretRequest, UpdateSecretRequest
from flyteidl2.secret.secret_connect import SecretServiceClient
from tests.guides.shell import blocks

from wingbeat.execution.credentials import Workload
from wingbeat.plugins.pod import PodSettings, secret_annotations
from wingbeat.plugins.pod.bucket_keys import Holder
from wingbeat.server.kubernetes.chart.values import Projects
from wingbeat.server.kubernetes.projects.namespaces import ProjectNamespaces
from wingbeat.server.kubernetes.projects.template import Template
from wingbeat.settings.model import load_settings

from .conftest import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(500)]


def values_in(site, project):
    found = json.loads(site.kubectl(f"get secrets -n {site.namespace(project)} -o json"))["items"]
    return {base64.b64decode(value).decode() for each in found for value in each["data"].values()}


@pytest.mark.parametrize("store", ["--database-actions", "--no-database-actions"])
async def test_running_work_stays_and_new_work_moves_and_both_survive_a_restart(site, store):
    await site.start(store, enabled=False)
    await site.runs(parent := await site.run("old"))
    await site.runs(aborted := await site.run("aborted"))
    await site.start(store)
    pod = await site.runs(child := await site.run("old", child="new"))
    assert pod["spec"]["serviceAccountName"] == "wingbeat-tasks"
    await site.start(store)
    assert await site.finishes(child) == site.namespace()
    assert await site.finishes(parent) == site.server
    await site.abort(aborted)
    assert not await site.pods(aborted)


async def test_secrets_reach_only_their_project_and_copies_follow_the_original(site):
    site.kubectl(f"create secret generic pull -n {site.server} --from-literal=login=shared")
    await site.start(sharedSecrets=["pull"])
    await site.add_project("other")
    service, asked = SecretServiceClient(site.url), {"secrets": [{"key": "token", "env_var": "TOKEN"}]}
    everyone = {"organization": "local", "name": "token"}
    own = everyone | {"project": "default", "domain": "development"}
    for id, value in ((everyone, "global"), (own, "own")):
        await service.create_secret(CreateSecretRequest(id=id, secret_spec={"string_value": value}))
    for project in ("default", "other"):
        await site.runs(await site.run("reads", project, security_context=asked))
    assert (values_in(site, "default"), values_in(site, "other")) == ({"own", "shared"}, {"global", "shared"})

    marks = {"project": "default", "domain": "development", "inject-flyte-secrets": "true"}
    metadata = {"name": "app", "labels": marks, "annotations": secret_annotations([Secret(**asked["secrets"][0])])}
    spec = {"serviceAccountName": "wingbeat-tasks", "containers": [{"name": "app", "image": "any"}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    assert "cannot have the secrets of project" in site.kubectl(f"create -n {site.namespace('other')} -f -", pod)
    assert "secretKeyRef" in site.kubectl(f"create -n {site.namespace()} -o yaml -f -", pod)

    await service.update_secret(UpdateSecretRequest(id=everyone, secret_spec={"string_value": "rotated"}))
    await service.delete_secret(DeleteSecretRequest(id=own))
    assert (values_in(site, "default"), values_in(site, "other")) == ({"shared"}, {"rotated", "shared"})
    await site.start()
    await site.runs(await site.run("later"))
    assert not values_in(site, "default")


async def test_the_server_cannot_give_itself_rights_outside_its_prefix(site):
    await site.start()
    await site.add_project("Data_Science")
    assert "-data-science--" in await site.finishes(await site.run("any", "Data_Science"))
    server = f"--as=system:serviceaccount:{site.server}:wingbeat"
    bind = f"create rolebinding more --serviceaccount={site.server}:wingbeat {server} --clusterrole"
    assert "manages only namespaces" in site.kubectl(f"{bind} wingbeat-project.{site.server} -n default")
    assert "manages only namespaces" in site.kubectl(f"label namespace default a=b {server}")
    assert "forbidden" in site.kubectl(f"{bind} cluster-admin -n {site.namespace()}")


async def test_a_namespace_of_the_platform_team_needs_no_cluster_rights_and_is_waited_for(site):
    (site.folder / "pods.yaml").write_text("default-env-from-secrets: [bucket]")
    name = f"{site.server}-team"
    await site.start(f"--pods={site.folder}/pods.yaml", create=False, overrides={"default": {"namespace": name}})
    assert f"wingbeat-namespaces.{site.server}\n" not in site.kubectl("get clusterrolebindings -o name")
    await site.reports(run := await site.run("waits"), "wingbeat projects manifests default")
    await site.abort(await site.run("aborted"))
    command = f"-m wingbeat.cli projects manifests default --namespace {site.server} --values values.yaml"
    printed = subprocess.check_output([sys.executable, *command.split()], cwd=site.folder)
    site.kubectl("apply -f -", *yaml.safe_load_all(printed))
    await site.reports(run, f"kubectl create secret generic bucket -n {name}")
    site.kubectl(f"create secret generic bucket -n {name}")
    assert await site.finishes(run) == name


async def test_a_deleted_namespace_comes_back_and_a_foreign_one_is_left_alone(site):
    site.kubectl(f"create namespace {site.namespace('taken')}")
    await site.start()
    await site.add_project("taken")
    await site.reports(await site.run("waits", "taken"), "does not belong to this installation")
    await site.runs(run := await site.run("interrupted"))
    site.kubectl(f"delete namespace {site.namespace()}")
    for id in (await site.run("next"), run):
        (owner,) = (await site.runs(id))["metadata"]["ownerReferences"]
        assert owner["uid"] in site.kubectl(f"get namespace {site.namespace()} -o json")
        await site.finishes(id)


async def test_doctor_names_the_namespaces_that_lack_the_registry_secret(site):
    await site.start("--registry=127.0.0.1:1/wingbeat", "--registry-secret=login")
    await site.add_project("new")

    async def finding(namespace):
        """After the Secret is created there."""
        site.kubectl(f"create secret docker-registry login -n {namespace} --docker-username=a --docker-password=b")
        async with httpx.AsyncClient(timeout=60) as http:
            return (await http.post(f"{site.url}/wingbeat/doctor", json={})).json()["findings"]["registry"]

    for project in ("default", "new"):
        await site.finishes(await site.run("first", project))
    level, detail, todo = await finding(site.namespace())
    assert level == "FAIL" and site.namespace("new") in detail and site.namespace() not in detail
    assert f"docker-registry login -n {site.namespace('new')}" in todo
    assert (await finding(site.namespace("new")))[0] == "OK"


@pytest.mark.parametrize("spec", [{"hard": {"memory": "8GB"}}, {"hrad": {}}, {"hard": {"cpus": "1"}}])
async def test_a_refused_object_holds_new_work_and_the_other_objects_apply(site, spec):
    async def finding():
        async with httpx.AsyncClient(timeout=60) as http:
            return (await http.post(f"{site.url}/wingbeat/doctor", json={})).json()["findings"]["projects"]

    await site.start()
    await site.runs(before := await site.run("before"))
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "wingbeat"}, "spec": spec}
    await site.start(objects=[quota], ingressFrom=["monitoring"])
    await site.reports(after := await site.run("after"), "is not set up (ResourceQuota wingbeat")
    assert "monitoring" in site.kubectl(f"get networkpolicy wingbeat -n {site.namespace()} -o json")
    await site.finishes(before)
    level, _, todo = await finding()
    assert level == "FAIL" and "ResourceQuota wingbeat" in todo
    await site.start(overrides={"Default": {}})
    await site.finishes(after)
    level, detail, _ = await finding()
    assert level == "WARN" and "Default, which is not a project" in detail


async def test_a_full_quota_is_a_wait_and_a_deadlock_is_named(site):
    await site.start(quota={"requests.cpu": 2})
    await site.add_project("other")
    await site.runs(await site.run("nightly"))
    await site.runs(busy := await site.run("busy"))
    child = await site.run("nightly", child="large", cpus="2")
    huge = await site.run("huge", "other", cpus="3")

    async def error():
        return (await site.records.get(huge)).error

    assert (await until(error, "a task that exceeds the whole quota fails")).code == "ResourcesExceedQuota"
    site.kubectl(f"run app --image any -n {site.namespace('other')}")
    await site.reports(await site.run("blocked", "other", cpus="2"), "no running task will free any")
    assert "limited: requests.cpu=2" in await site.events(child)
    assert "deadlock" not in await site.events(child)
    await site.finishes(busy)
    await site.reports(child, blocks("projects.md", "When a quota is full", "text")[0].strip())
    await site.start(quota={"requests.cpu": 2}, overrides={"default": {"quota": {"requests.cpu": 3}}})
    await site.finishes(child)
    assert len(await site.records.attempts(child)) == 1


async def test_a_suspended_parent_leaves_the_quota_to_its_child(site):
    await site.start(quota={"requests.cpu": 1})
    opt_in = {"env": [{"key": "WINGBEAT_SUSPEND_AFTER", "value": "30s"}]}
    pod = await site.runs(parent := await site.run("nightly", type="python", container=opt_in))
    await site.reports(child := await site.run("nightly", child="large"), "limited: requests.cpu=1")
    args = pod["spec"]["containers"][0]["args"]
    prefix = Path(args[args.index("--outputs-path") + 1].removeprefix("file://"))
    prefix.mkdir(parents=True, exist_ok=True)
    (prefix / "suspension.json").write_text(json.dumps({"waits": {"children": ["large"]}}))
    await site._report(parent, "Succeeded", {"terminated": {"exitCode": 0}})
    await site.reports(parent, "suspended: waiting for 1 child")
    await site.finishes(child)

    async def relaunched():
        return len(await site.pods(parent)) == 2

    await until(relaunched, "the parent has a second pod")
    assert len(await site.records.attempts(parent)) == 1


async def test_a_job_shows_the_quota_that_refuses_its_pods(site):
    operator_definitions.define(site.api)
    await site.start(quota={"pods": 0})
    run = await site.run("train", type="clustered-task", custom={"replicas": 2, "nprocPerNode": 1})

    async def jobsets():
        return json.loads(site.kubectl(f"get jobsets -n {site.namespace()} -o json"))["items"]

    (jobset,) = await until(jobsets, "the JobSet is in the project's namespace")
    site.kubectl(
        f"create job {jobset['metadata']['name']}-workers-0 --image any -n {site.namespace()}"
    )  # As JobSet does.
    await site.reports(run, "resource quota: exceeded quota")
    await site.abort(run)
    assert not await jobsets()


@pytest.mark.parametrize("own", ["nothing", "secret", "identity"])
async def test_pods_use_the_bucket_proxy_unless_their_project_has_credentials(site, client, own):
    annotations = {"eks.amazonaws.com/role-arn": "${project}"} if own == "identity" else {}
    await site.start(accountAnnotations=annotations)
    await site.runs(await site.run("first"))
    if own == "secret":
        site.kubectl(f"create secret generic bucket -n {site.namespace()}")
    flags = {
        "storage": "s3://any",
        "endpoint": "http://[::1]:8090",
        "storage_secret": "bucket",
        "data_dir": site.folder,
    }
    pods = PodSettings(default_env_from_secrets=["bucket"])
    projects = ProjectNamespaces(client, None, Template(Projects(), site.server), pods, lambda: False)
    keys = projects.use_bucket_proxy(load_settings(flags, command="serve"), b"k" * 32, 8091)
    assert not await projects.problem("default")
    container = {"env": [{"name": "_U_EP_OVERRIDE", "value": "any"}]}
    keys.give({"containers": [container]}, Holder(Workload("run", "local", "default", "development", "r")))
    assert ({"name": "FLYTE_AWS_ENDPOINT", "value": "http://[::1]:8091"} in container["env"]) is (own == "nothing")
