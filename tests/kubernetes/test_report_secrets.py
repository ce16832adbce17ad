"""Where `serve` finds the values that it masks in the reports on a run."""

from types import SimpleNamespace

import pytest

from wingbeat.kubernetes import ClusterSecrets
from wingbeat.kubernetes.secrets import Scope
from wingbeat.plugins.pod.masking import SecretMasks
from wingbeat.resources import RunId
from wingbeat.server.kubernetes.serving import ClusterServer

pytestmark = pytest.mark.kubernetes


async def test_the_values_come_from_the_cluster_and_include_a_rotated_one(client, namespace):
    logs, settings = SimpleNamespace(masks=SecretMasks(client)), SimpleNamespace(namespace=namespace)
    server = SimpleNamespace(logs=logs, settings=settings, projects=None)
    secrets, run = ClusterSecrets(client, namespace), RunId("local", "p", "d", "r")
    await secrets.create(Scope("other", "d"), "token", b"another project's")
    await secrets.create(Scope("p", "d"), "token", b"first")
    assert await ClusterServer.secret_values(server, run, "", "token") == [b"first"]
    await secrets.update(Scope("p", "d"), "token", b"second")
    assert await ClusterServer.secret_values(server, run, "", "token") == [b"first", b"second"]
