"""What counts for reuse of the cluster's Secrets, ConfigMaps and PodTemplates, on a real API server."""

import base64
from types import SimpleNamespace

import pytest
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.control.recovery.cluster_objects import CONFIG_MAP, POD_TEMPLATE, SECRET, objects_of
from wingbeat.database import open_database
from wingbeat.kubernetes import ClusterSecrets, Scope
from wingbeat.kubernetes.client import MERGE
from wingbeat.server.kubernetes.pod_inputs import PodInputs
from wingbeat.server.kubernetes.projects.secrets import ProjectSecrets
from wingbeat.settings.model import Settings

from .world import RUN

pytestmark = pytest.mark.kubernetes


@pytest.fixture
async def database(tmp_path):
    database = await open_database(tmp_path / "wingbeat.db")
    yield database
    await database.close()


def encoded(**data):
    return {key: base64.b64encode(value.encode()).decode() for key, value in data.items()}


def test_a_task_names_the_objects_of_its_variables_and_volumes():
    template = TaskTemplate(metadata={"pod_template_name": "gpu"})
    container = {
        "env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "key", "key": "a"}}}],
        "envFrom": [{"configMapRef": {"name": "stage"}}],
    }
    volumes = [{"secret": {"secretName": "file"}}, {"projected": {"sources": [{"configMap": {"name": "part"}}]}}]
    template.k8s_pod.pod_spec.update({"containers": [container], "volumes": volumes})
    template.custom.update({"driverPod": {"envFrom": [{"secretRef": {"name": "spark"}}]}, "secret": "text"})
    maps, secrets = ("part", "stage"), ("file", "key", "spark")
    expected = [(POD_TEMPLATE, "gpu"), *((CONFIG_MAP, x) for x in maps), *((SECRET, x) for x in secrets)]
    assert objects_of(template) == expected


async def test_the_default_template_changes_with_what_its_pods_see(client, namespace, database, tmp_path):
    (pods := tmp_path / "pods.yaml").write_text("{default-pod-template-name: base, default-env-from-secrets: [all]}")
    inputs = PodInputs(client, database, Settings(namespace=namespace, pods=pods, storage="s3://b/p"), None)
    path = f"/api/v1/namespaces/{namespace}"
    container = {"name": "default", "image": "x", "envFrom": [{"configMapRef": {"name": "stage"}}]}
    for plural, name, body in (
        ("podtemplates", "base", {"template": {"spec": {"containers": [container]}}}),
        ("configmaps", "stage", {"data": {"URL": "staging"}}),
        ("secrets", "all", {"data": encoded(AWS_SECRET_ACCESS_KEY="1", PASSWORD="1")}),
    ):
        await client.request("POST", f"{path}/{plural}", body={"metadata": {"name": name}, **body})

    async def changes(name, body):
        """Whether the value does, and whether the scope does."""
        before = await inputs.read(RUN, POD_TEMPLATE, "")
        await client.request("PATCH", f"{path}/{name}", body=body, content_type=MERGE)
        after = await inputs.read(RUN, POD_TEMPLATE, "")
        return before.value != after.value, before.scope != after.scope

    assert await changes("podtemplates/base", {"template": {"spec": {"nodeSelector": {"a": "b"}}}}) == (False, False)
    assert await changes("secrets/all", {"data": encoded(AWS_SECRET_ACCESS_KEY="2")}) == (False, False)
    assert await changes("secrets/all", {"data": encoded(PASSWORD="2")}) == (True, False)
    assert await changes("configmaps/stage", {"data": {"URL": "production"}}) == (True, True)
    other = {"containers": [container | {"env": [{"name": "A", "value": "1"}]}]}
    assert await changes("podtemplates/base", {"template": {"spec": other}}) == (True, True)


async def test_a_secret_with_only_the_buckets_keys_is_the_same_as_none(client, namespace, database, tmp_path):
    """Pods lose it in the move to project namespaces, which must not empty the cache."""
    secret = {"metadata": {"name": "bucket"}, "data": encoded(AWS_SECRET_ACCESS_KEY="1")}
    await client.request("POST", f"/api/v1/namespaces/{namespace}/secrets", body=secret)
    versions = []
    for names in ("[bucket]", "[]"):
        (pods := tmp_path / "pods.yaml").write_text(f"default-env-from-secrets: {names}")
        inputs = PodInputs(client, database, Settings(namespace=namespace, pods=pods, storage="s3://b/p"), None)
        versions.append(await inputs.read(RUN, POD_TEMPLATE, ""))
    assert versions[0] == versions[1]


async def test_a_projects_own_secret_counts_in_place_of_the_copy(client, namespace, database):
    project = f"{namespace}-project"
    projects = SimpleNamespace(name=lambda name: project)

    async def set_up(name):
        await client.request("POST", "/api/v1/namespaces", body={"metadata": {"name": project}})

    projects.problem = set_up
    inputs = PodInputs(client, database, Settings(namespace=namespace), projects)
    original, own = ProjectSecrets(client, namespace, project), ClusterSecrets(client, project)
    await original.create(Scope(), "database", b"staging")
    assert (await inputs.read(RUN, "", "database")).value == b"staging"
    await original.provide(await original.get(Scope(), "database"))
    await original.update(Scope(), "database", b"rotated")
    assert (await inputs.read(RUN, "", "database")).value == b"rotated"
    await own.delete(Scope(), "database")
    await own.create(Scope(), "database", b"production")
    assert (await inputs.read(RUN, "", "database")).value == b"production"
