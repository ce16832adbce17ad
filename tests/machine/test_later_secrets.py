"""A launch whose log cannot mask a new secret of its run ends before any task gets that secret."""

import pytest
from machine_support import reached
from msgspec.structs import replace

from wingbeat.machine import ProcessState
from wingbeat.machine.pool.connection import Zygote, ZygoteError

pytestmark = pytest.mark.usefixtures("starts_processes")


@pytest.mark.parametrize(
    ("zygote", "shared", "state"),
    [
        ("current", False, ProcessState.RUNNING),
        ("stuck", False, ProcessState.EXITED),
        ("of an earlier release", False, ProcessState.RUNNING),
        ("of an earlier release", True, ProcessState.EXITED),
    ],
)
async def test_a_launch_that_could_log_a_new_secret_in_clear_is_ended(folders, monkeypatch, zygote, shared, state):
    request = Zygote.request

    async def changed(self, op, **fields):
        if op == "mask" and zygote == "stuck":
            raise ZygoteError("it did not respond")
        return await request(self, "unknown" if op == "mask" and zygote != "current" else op, **fields)

    monkeypatch.setattr(Zygote, "request", changed)
    async with folders.running() as machine:
        await machine.launch(spec := replace(folders.spec("t1", "tail", "-f", "/dev/null"), shared=shared))
        await reached(machine, "t1", ProcessState.RUNNING)
        await machine.masks.extend_run(spec.action.run_id, frozenset([b"hunter2"]))
        status = await machine.observe("t1")
        assert status.state is state
        assert ("could not mask" in status.killed) == (state is ProcessState.EXITED)
