"""The base class of plugins, and the wrapper that forwards its members."""

import inspect
from types import SimpleNamespace
from unittest import mock

import pytest

from wingbeat.plugins import BasePlugin, PluginRegistry
from wingbeat.plugins.base import PluginWrapper
from wingbeat.plugins.connector import ConnectorPlugin
from wingbeat.plugins.inplace import EchoPlugin
from wingbeat.plugins.process import ProcessPlugin
from wingbeat.slurm.plugins import OnSlurm

MEMBERS = sorted(name for name in {*vars(BasePlugin), *BasePlugin.__annotations__} if not name.startswith("_"))


@pytest.mark.parametrize("base", [BasePlugin, object])
@pytest.mark.parametrize("name", MEMBERS)
async def test_the_wrapper_forwards_every_member_of_the_base_class(name, base):
    """A new member of `BasePlugin` fails here until `PluginWrapper` forwards it."""
    default = getattr(BasePlugin, name, None)
    is_async = inspect.iscoroutinefunction(default)
    result = {"migrated": True} if name == "migrate" else ("result",)
    own = (mock.AsyncMock if is_async else mock.Mock)(return_value=result)
    wrapper = PluginWrapper(type("Own", (base,), {"id": "own", name: own})())
    if not inspect.isfunction(default):
        assert getattr(wrapper, name) is own
        return
    signature = inspect.signature(default)
    arguments = [{parameter: 1} for parameter in signature.parameters if parameter != "self"]
    returned = getattr(wrapper, name)(*arguments)
    returned = await returned if is_async else returned
    own.assert_called_once_with(*arguments)
    assert returned == (None if signature.return_annotation == "None" else result)


def test_a_plugin_with_only_the_required_members_gets_the_defaults_and_may_change_its_task_types():
    own = SimpleNamespace(id="own", task_types=("first",), state_version=1)
    registry = PluginRegistry([own])
    own.task_types = ("second",)
    plugin = registry.resolve("second")
    assert (plugin.plugin, plugin.lookahead, plugin.uses_machine, plugin.capacities(None)) == (own, 0, False, ())
    assert registry.resolve("first") is None


def test_reasons_are_masked_unless_a_built_in_plugin_has_worded_them():
    class Subclass(EchoPlugin):
        pass

    connector = ConnectorPlugin(None, None, None, namespace="", keep_log=None)
    for plugin in (Subclass(None), connector, SimpleNamespace(id="own")):
        assert PluginWrapper(plugin).has_foreign_text
    assert not PluginWrapper(EchoPlugin(None)).has_foreign_text


def test_on_slurm_the_engine_takes_the_slot_and_unknown_types_stay_with_the_local_plugin():
    inner = ProcessPlugin(None, mock.Mock(), None, mock.Mock())
    plugin = OnSlurm(inner, None, None, ["slurm"])
    assert inner.uses_machine and inner.fallback_types
    assert (plugin.uses_machine, plugin.fallback_types, plugin.task_types) == (False, (), ("slurm",))
