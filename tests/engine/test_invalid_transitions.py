"""A plugin that returns a malformed result fails its action with the name of the field."""

import datetime as dt

import pytest
from engine_support import new_action

from wingbeat.plugins import Transition
from wingbeat.resources import ActionPhase, ErrorInfo, PluginPhase

RUNNING, FAILED = PluginPhase.RUNNING, PluginPhase.RETRYABLE_FAILURE


@pytest.mark.parametrize(
    ("result", "message"),
    [
        (None, "result must be Transition, not NoneType"),
        (Transition(phase="RUNNING"), "phase must be PluginPhase, not str"),
        (Transition(phase=FAILED, error={"message": "no"}), "error must be ErrorInfo, not dict"),
        (Transition(phase=FAILED, error=ErrorInfo(OSError())), "error.message must be str, not OSError"),
        (Transition(phase=RUNNING, reasons=("slow",)), "reasons[] must be Reason, not str"),
        (Transition(phase=RUNNING, state={"job": object()}), "state must be JSON-serializable"),
        (Transition(phase=RUNNING, check_after=dt.timedelta(1)), "check_after must be float, not timedelta"),
        (Transition(phase=RUNNING, check_after=float("inf")), "check_after is out of range"),
        (Transition(phase=RUNNING, occurred_at=dt.datetime.min), "occurred_at must have a time zone"),
    ],
)
async def test_the_action_fails_and_its_work_is_aborted(world, result, message):
    world.plugin.say["a0", 1] = [result]
    await world.create(new_action("a0"))
    error = (await world.phase("a0", ActionPhase.FAILED)).error
    assert "[PluginError]" in error.message and message in error.message and "'handmade'" in error.message
    assert set(world.plugin.aborted) == set(world.plugin.launched)
