"""A launch whose log cannot mask a new secret of its run ends before any task gets that secret."""

import pytest
from machine_support import reached

from wingbeat.machine import ProcessState
from wingbeat.machine.pool.connection import Zygote

pytestmark = pytest.mark.usefixtures("starts_processes")


@pytest.mark.parametrize(("operation", "state"), [("mask", ProcessState.RUNNING), ("unknown", ProcessState.EXITED)])
async def test_a_launch_goes_on_only_if_its_zygote_takes_the_secret(folders, monkeypatch, operation, state):
    request = Zygote.request

    def renamed(self, op, **fields):
        return request(self, operation if op == "mask" else op, **fields)

    monkeypatch.setattr(Zygote, "request", renamed)
    async with folders.running() as machine:
        await machine.launch(spec := folders.spec("t1", "tail", "-f", "/dev/null"))
        await reached(machine, "t1", ProcessState.RUNNING)
        await machine.masks.extend_run(spec.action.run_id, frozenset([b"hunter2"]))
        status = await machine.observe("t1")
        assert status.state is state
        assert ("could not mask" in status.killed) == (state is ProcessState.EXITED) == ("t1" not in folders.alive())
