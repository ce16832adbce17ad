"""The server side of `wingbeat doctor`, with the permissions that the chart grants."""

import pytest

from wingbeat.kubernetes import Client, load_credentials
from wingbeat.kubernetes.secrets import SECRETS
from wingbeat.server.config.settings import Settings
from wingbeat.server.console.query import NoQuery
from wingbeat.server.kubernetes.chart.render import render
from wingbeat.server.kubernetes.chart.values import Values
from wingbeat.server.kubernetes.diagnosis import Diagnosis
from wingbeat.storage import FolderStorage

from .installing import install

pytestmark = pytest.mark.kubernetes


async def test_missing_permissions_are_named(client, namespace, tmp_path):
    objects = render(Values(image="wingbeat:1", storage="s3://b/p"), namespace)
    rbac = [each for each in objects if each["kind"] in ("ServiceAccount", "Role", "RoleBinding")]
    async with Client(load_credentials(str(await install(client, rbac, tmp_path)))) as own:

        async def permissions(**settings):
            chosen = Settings(namespace=namespace, **settings)
            return await Diagnosis(own, FolderStorage(tmp_path / "storage"), chosen).permissions()

        assert (await permissions())[0] == "OK"
        level, detail, todo = await permissions(apps_url="https://apps.test")
    assert level == "FAIL" and "create services.serving.knative.dev" in detail and "pods" not in detail
    assert "upgrade the chart" in todo


async def test_missing_pull_secrets_are_named(client, namespace, tmp_path):
    (tmp_path / "pods.yaml").write_text("image-pull-secrets: {other.test: other}")
    registry = {"registry": "registry.test/wingbeat", "registry_secret": "login"}
    settings = Settings(namespace=namespace, pods=tmp_path / "pods.yaml", **registry)
    diagnosis = Diagnosis(client, FolderStorage(tmp_path / "storage"), settings)

    async def finding():
        return (await diagnosis.run(NoQuery()))["findings"]["registry"]

    async def create(name, key):
        body = {"metadata": {"name": name}, "stringData": {key: "{}"}}
        await client.request("POST", SECRETS.path(namespace), body=body)

    level, detail, todo = await finding()
    assert level == "FAIL" and f"login in {namespace}" in detail and f"other in {namespace}" in detail
    assert f"kubectl create secret docker-registry login -n {namespace}" in todo
    await create("login", "password")
    assert (await finding())[0] == "FAIL"
    await client.request("DELETE", SECRETS.path(namespace, "login"))
    await create("login", ".dockerconfigjson")
    level, detail, _ = await finding()
    assert level == "WARN" and "login in" not in detail
    await create("other", ".dockercfg")
    assert (await finding())[0] == "OK"
