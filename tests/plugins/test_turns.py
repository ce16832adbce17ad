"""A plugin whose actions are no processes, under the limits of their run."""

import msgspec
import pytest
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.execution.flyte_state import KubernetesState, write_kubernetes_state
from wingbeat.machine import BudgetSettings, Turns
from wingbeat.plugins import InTurn, PluginRegistry, Transition
from wingbeat.plugins.testing import make_context
from wingbeat.resources import PluginPhase, TaskAction
from wingbeat.resources.taskaction import ANNOTATION_RUN_LIMIT
from wingbeat.scheduling.budget import Budget
from wingbeat.storage import FolderStorage


class Faraway:
    """Begins with the first call, and ends with the second."""

    id = "faraway"
    task_types = ("faraway",)
    state_version = 2

    def __init__(self):
        self.broken = False
        self.finalized = []

    async def handle(self, context):
        if self.broken:
            raise ConnectionError("it is far away")
        if context.state is None:
            return Transition(phase=PluginPhase.RUNNING, state={"v": 2, "job": 7})
        assert context.state["job"] == 7
        return Transition(phase=PluginPhase.SUCCESS)

    def migrate(self, state, version):
        return {"job": state["number"]}

    async def abort(self, context): ...

    async def finalize(self, context):
        self.finalized.append(context.state)


@pytest.fixture
def turns():
    budget = Budget(BudgetSettings(cpus=1, memory=0))

    def admit():
        for admission in budget.admit():
            made.came(admission.claim.token)

    made = Turns(budget, admit, lambda id: None)
    return made


@pytest.fixture
async def attempts(tmp_path):
    """Two of one run that allows one action at a time."""
    made = []
    for name in ("a0", "a1"):
        context = await make_context(FolderStorage(tmp_path), TaskTemplate(type="faraway"))
        spec = msgspec.structs.replace(context.action.spec, action_name=name)
        context.action = TaskAction(metadata=context.action.metadata, spec=spec)
        context.action.metadata.annotations[ANNOTATION_RUN_LIMIT] = "1"
        made.append(context)
    return made


async def test_an_attempt_waits_for_its_turn_and_its_plugin_knows_nothing_of_that(turns, attempts):
    plugin = InTurn(Faraway(), turns)
    first, second = attempts
    first.state = (await plugin.handle(first)).state
    waits = await plugin.handle(second)
    assert waits.phase is PluginPhase.WAITING_FOR_RESOURCES and "max_action_concurrency (1)" in waits.reason
    second.state = waits.state
    assert (await plugin.handle(first)).phase is PluginPhase.SUCCESS
    assert (await plugin.handle(second)).state == {"v": 2, "job": 7}


async def test_an_attempt_that_ends_while_it_waits_or_by_an_error_leaves_its_turn_to_others(turns, attempts):
    inner = Faraway()
    plugin = InTurn(inner, turns)
    first, second = attempts
    inner.broken = True
    with pytest.raises(ConnectionError):
        await plugin.handle(first)
    inner.broken = False
    assert (await plugin.handle(second)).phase is PluginPhase.RUNNING
    first.state = (await plugin.handle(first)).state
    await plugin.finalize(first)
    assert inner.finalized == [None] and turns._actions.keys() == {f"{second.id}/1/0"}


async def test_a_turn_is_written_down_before_a_plugin_that_launches_at_once_is_called(turns, attempts):
    """So that whoever goes on after a crash in the middle of the launch knows of it."""
    plugin = InTurn(Faraway(), turns, noted=True)
    first, _ = attempts
    noted = await plugin.handle(first)
    assert noted.again and "job" not in noted.state
    first.state = noted.state
    assert (await plugin.handle(first)).state == {"v": 2, "job": 7}
    first.action.metadata.annotations.clear()
    first.state = None
    assert (await plugin.handle(first)).state == {"v": 2, "job": 7}, "without a limit there is nothing to write down"


async def test_those_that_were_under_way_before_a_restart_keep_their_turn(turns, attempts):
    first, second = attempts
    second.state = {"v": 2, "job": 7}
    plugin = InTurn(Faraway(), turns)
    for context in attempts:
        plugin.resume(context)
    assert (await plugin.handle(first)).phase is PluginPhase.WAITING_FOR_RESOURCES
    assert (await plugin.handle(second)).phase is PluginPhase.SUCCESS


async def test_what_flytes_executor_has_begun_has_its_turn(turns, attempts):
    plugin = InTurn(Faraway(), turns)
    assert (await plugin.handle(attempts[0])).phase is PluginPhase.RUNNING
    attempts[1].action.status.plugin_state = write_kubernetes_state(KubernetesState(started=True))
    assert (await plugin.handle(attempts[1])).phase is PluginPhase.RUNNING


async def test_states_of_earlier_versions_are_migrated_all_the_same(turns, attempts):
    attempts[0].state = {"v": 1, "number": 7}
    registry = PluginRegistry([InTurn(Faraway(), turns)])
    assert (await registry.resolve("faraway").handle(attempts[0])).phase is PluginPhase.SUCCESS
