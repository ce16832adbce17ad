"""States of plugins over their versions."""

import pytest
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.plugins import Transition
from wingbeat.plugins.state import Current
from wingbeat.plugins.testing import drive, make_context
from wingbeat.resources import PluginPhase
from wingbeat.storage import FolderStorage


class Renamed:
    """Kept `file` in version 1, `path` in 2, and a list of `paths` now."""

    id = "renamed"
    task_types = ("renamed",)
    state_version = 3

    async def handle(self, context) -> Transition:
        return Transition(phase=PluginPhase.RUNNING, state=context.state)

    def migrate(self, state, version):
        return {"path": state["file"]} if version == 1 else {"paths": [state["path"]]}


@pytest.mark.parametrize(
    ("kept", "seen"),
    [
        (None, None),
        ({"file": "a"}, {"v": 3, "paths": ["a"]}),
        ({"v": 2, "path": "a"}, {"v": 3, "paths": ["a"]}),
        ({"v": 3, "paths": ["a"]}, {"v": 3, "paths": ["a"]}),
    ],
)
async def test_a_plugin_sees_states_of_its_own_version_only_r21_14(tmp_path, kept, seen):
    context = await make_context(FolderStorage(tmp_path), TaskTemplate(type="renamed"))
    context.state = kept
    assert (await Current(Renamed()).handle(context)).state == seen
    assert [each.state for each in await drive(Renamed(), context, most=1)] == [seen]


async def test_an_attempt_waits_for_the_version_of_the_plugin_that_wrote_its_state(tmp_path):
    context = await make_context(FolderStorage(tmp_path), TaskTemplate(type="renamed"))
    context.state = {"v": 4, "nests": []}
    said = await Current(Renamed()).handle(context)
    assert said.phase is PluginPhase.WAITING_FOR_RESOURCES and "run the newer version" in said.reason
