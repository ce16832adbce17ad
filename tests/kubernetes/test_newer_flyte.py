"""A Flyte whose TaskActions have spec fields that Wingbeat does not know, on an API server of its own."""

import json

import pytest
from kubernetes_server import ApiServer
from structlog.testing import capture_logs

from wingbeat.kubernetes import Client, load_credentials
from wingbeat.resources.crd import definition
from wingbeat.server.kubernetes.preflight import Preflight
from wingbeat.server.kubernetes.schema_check import warn_of_unknown_fields
from wingbeat.settings.model import Settings

from .world import idle_world

pytestmark = [pytest.mark.kubernetes, pytest.mark.slow, pytest.mark.timeout(300)]
UNKNOWN = "spec fields that Wingbeat does not know: podTemplateName, recoveredFrom.forkedAt"


async def test_preflight_and_the_start_name_unknown_fields(api_server, tmp_path):
    newer = definition()
    fields = newer["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]
    fields["podTemplateName"] = fields["recoveredFrom"]["properties"]["forkedAt"] = {"type": "string"}
    with ApiServer(tmp_path / "cluster", api_server.programs) as server:
        server.define(newer)
        async with Client(load_credentials(server.kubeconfig)) as client, idle_world(client, "default", tmp_path) as it:
            results = [result async for result in Preflight(client, Settings(namespace="default")).crd()]
            assert [(level, UNKNOWN in found) for level, found, _ in results] == [("OK", False), ("WARN", True)]

            async def warns():
                with capture_logs() as logs:
                    await warn_of_unknown_fields(client)
                return UNKNOWN in json.dumps(logs)

            await it.until(warns, "the API server has published the schema")


async def test_known_fields_get_no_warning(client):
    results = [result async for result in Preflight(client, Settings(namespace="default")).crd()]
    assert [level for level, _, _ in results] == ["OK"]
