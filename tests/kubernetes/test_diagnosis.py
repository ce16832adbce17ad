"""The server side of `wingbeat doctor`, with the permissions that the chart grants."""

import pytest

from wingbeat.kubernetes import Client, load_credentials
from wingbeat.server.config.settings import Settings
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
