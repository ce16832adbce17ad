"""`pytest examples/plugin`: the plugin alone, without a server."""

from types import SimpleNamespace

import pytest
from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.core.tasks_pb2 import TaskTemplate
from wingbeat_file_sensor.plugin import FileSensorPlugin

from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.testing import drive, make_context, read_outputs
from wingbeat.resources import PluginPhase
from wingbeat.storage import FolderStorage


@pytest.fixture
def storage(tmp_path):
    return FolderStorage(tmp_path / "storage")


def text(value: str) -> Literal:
    literal = Literal()
    literal.scalar.primitive.string_value = value
    return literal


async def test_it_waits_for_the_file_and_returns_its_text(storage, tmp_path):
    plugin = FileSensorPlugin(SimpleNamespace(storage=storage))
    letter = tmp_path / "letter.txt"
    template = TaskTemplate(type="file-sensor")
    template.custom["poll_seconds"] = 5
    context = await make_context(storage, template, {"path": text(str(letter))})
    said = await drive(plugin, context, most=3)
    assert [(t.phase, t.reason) for t in said] == [(PluginPhase.RUNNING, f"waiting for {letter}")] * 3
    assert said[0].check_after == 5
    letter.write_text("dear owl")
    assert (await drive(plugin, context))[-1].phase is PluginPhase.SUCCESS
    assert await read_outputs(storage, context) == {"o0": text("dear owl")}


async def test_a_path_that_is_none_ends_the_action(storage):
    plugin = FileSensorPlugin(SimpleNamespace(storage=storage))
    context = await make_context(storage, TaskTemplate(type="file-sensor"), {"path": text("letter.txt")})
    with pytest.raises(PermanentPluginError, match="must be an absolute path"):
        await drive(plugin, context)
