"""The stored setting `app.disallow_anonymous`."""

import pytest
from connectrpc.errors import ConnectError
from flyte.remote._settings import _flat_to_proto
from flyteidl2.settings.settings_service_pb2 import CreateSettingsRequest

from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.control.tenancy.stored_settings import SettingsApi


async def disallow(serving):
    settings = _flat_to_proto({"app.disallow_anonymous": True})
    api = SettingsApi(serving.db, serving.projects.setting_checks)
    await api.create_settings(CreateSettingsRequest(key={"domain": "development"}, settings=settings), None)


async def test_an_anonymous_app_and_the_setting_exclude_each_other(start, make):
    serving = await start(requires_auth=True)
    lifecycle, anonymous = serving.serving.lifecycle, make.spec(security_context={"allow_anonymous": True})
    await serving.deploy("open", anonymous)
    with pytest.raises(InvalidRequest, match=r"not saved.*'open'.*stop the app"):
        await disallow(serving)
    await lifecycle.stop(serving.id("open"))
    await disallow(serving)
    with pytest.raises(InvalidRequest, match="requires_auth=True"):
        await lifecycle.start(serving.id("open"))
    with pytest.raises(ConnectError, match="requires_auth=True"):
        await serving.deploy("another", anonymous)
    await serving.deploy("another", anonymous, domain="staging")
    await serving.deploy("open", make.spec(greeting="protected"))
    with pytest.raises(InvalidRequest, match="requires_auth=True"):
        await lifecycle.roll_back(serving.id("open"), 1)


async def test_a_server_without_app_authentication_accepts_only_private_apps(serving, make):
    await disallow(serving)
    spec = make.spec()
    with pytest.raises(ConnectError, match="does not enforce requires_auth"):
        await serving.deploy("web", spec)
    spec.container.env.add(key="WINGBEAT_PRIVATE", value="1")
    assert (await serving.deploy("web", spec)).metadata.revision == 1


async def test_an_app_that_other_server_settings_make_anonymous_is_stopped(start, make):
    before = await start(requires_auth=True)
    await disallow(before)
    await before.deploy("web", make.spec())
    await before.end()

    serving = await start(requires_auth=False)
    await serving.serving.lifecycle._reconciler.settle(serving.id("web"))
    record = await serving.serving.lifecycle.get(serving.id("web"))
    assert not record.running and not serving.backend.applied
    assert any("app.disallow_anonymous forbids" in each.message for each in record.conditions)
