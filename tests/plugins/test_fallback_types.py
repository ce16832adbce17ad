"""Single-machine mode serves a framework or an unknown type only if no other plugin does."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from wingbeat.plugins import PluginRegistry
from wingbeat.plugins.process import ProcessPlugin


@pytest.mark.parametrize("task_type", ["dask", "ray", "spark", "pytorch", "notebook"])
def test_a_later_plugin_or_connector_wins(task_type):
    class Derived(ProcessPlugin):
        id, task_types = "derived", ("other",)

    connector = SimpleNamespace(id="connector", state_version=1, task_types=())
    registry = PluginRegistry([Derived(*[Mock()] * 4), ProcessPlugin(*[Mock()] * 4), connector])
    assert registry.resolve(task_type).id == "process"
    for served in (task_type, "*"):
        connector.task_types = (served,)
        assert registry.resolve(task_type).id == "connector"
