"""What an app asks for and does not get is in its condition."""

import pytest
from connectrpc.errors import ConnectError
from flyteidl2.app.app_definition_pb2 import Spec, Status

from wingbeat.apps.settings import AppSettings
from wingbeat.execution.fields import Mode


async def test_ignored_fields_are_in_the_condition_of_the_active_app(serving, make):
    spec = make.spec(cluster_pool="gpu")
    spec.MergeFromString(b"\xa0\x38\x01")  # field 900
    await serving.deploy("placed", spec)
    await serving.deploy("plain", make.spec(cluster_pool="default"))
    placed, plain = [await serving.until(name, Status.DEPLOYMENT_STATUS_ACTIVE) for name in ("placed", "plain")]
    message = placed.status.conditions[-1].message
    assert message.count("cluster pool 'gpu' is ignored") == 1
    assert message.count("field 900 of app.Spec is ignored") == 1
    assert "ignored" not in plain.status.conditions[-1].message


async def test_kubernetes_refuses_a_namespace_unless_the_app_already_has_it(serving, make, monkeypatch):
    spec = make.spec()
    spec.MergeFromString(b"\x8a\x01\x06\x0a\x04team")  # k8s_metadata.namespace
    stored = await serving.deploy("stored", spec)
    monkeypatch.setattr(AppSettings, "mode", Mode.KNATIVE)
    with pytest.raises(ConnectError, match="the Kubernetes namespace is not supported"):
        await serving.deploy("new", spec)
    await serving.update(await serving.update(stored, Spec.DESIRED_STATE_STOPPED), Spec.DESIRED_STATE_STARTED)
    active = await serving.until("stored", Status.DEPLOYMENT_STATUS_ACTIVE)
    assert "the Kubernetes namespace is ignored" in active.status.conditions[-1].message
