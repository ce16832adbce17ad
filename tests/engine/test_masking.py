"""A task's secrets in what its plugin raises or reports."""

from __future__ import annotations

import pytest
from admission_support import NOW, restart
from engine_support import new_action
from flyteidl2.core.tasks_pb2 import TaskTemplate
from structlog.testing import capture_logs

from wingbeat.execution import Contract
from wingbeat.plugins import PermanentPluginError, Transition
from wingbeat.plugins.attempt import Attempts
from wingbeat.resources import ActionPhase, ErrorInfo, PluginPhase, Reason

TEXT = "login opensesame failed"


class Secrets:
    def __init__(self, readable: bool) -> None:
        self.readable = readable

    async def value(self, id, group, key):
        if not self.readable:
            raise OSError("the API server is down")
        return b"opensesame"


async def start(world, reports, readable=True):
    options = {"namespace": "flyte", "storage_access": {}, "log_limit": 0}
    await restart(
        world, None, mask=Attempts(Contract("http://server"), None, Secrets(readable), None, **options).masking
    )
    world.plugin.say["a0", 1] = reports
    action = new_action("a0")
    action.spec.task_template += TaskTemplate(security_context={"secrets": [{"key": "token"}]}).SerializeToString()
    await world.create(action)


async def test_they_are_masked_in_a_plugins_reasons(world):
    event = Reason(f"event: {TEXT}", NOW)
    await start(world, [Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=TEXT, reasons=(event,))])
    record = await world.phase("a0", ActionPhase.WAITING_FOR_RESOURCES)
    stored = repr((record, await world.records.attempts(record.id), await world.store.get(record.id)))
    assert "opensesame" not in stored and "event: login *** failed" in stored


@pytest.mark.parametrize(
    ("report", "readable", "shown"),
    [
        (ValueError(TEXT), True, "ValueError: login *** failed"),
        (PermanentPluginError("Refused", TEXT), True, "login *** failed"),
        (Transition(phase=PluginPhase.PERMANENT_FAILURE, error=ErrorInfo(TEXT)), True, "login *** failed"),
        (ValueError(TEXT), False, "ValueError: (not shown"),
    ],
    ids=["exception", "permanent", "reported", "secrets unreadable"],
)
async def test_they_reach_neither_the_action_nor_the_servers_log(world, report, readable, shown):
    with capture_logs() as logged:
        await start(world, [report], readable)
        record = await world.phase("a0", ActionPhase.FAILED)
    assert shown in record.error.message
    assert "opensesame" not in repr((logged, await world.records.attempts(record.id), await world.store.get(record.id)))
