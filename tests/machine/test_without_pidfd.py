"""Signals and waits work on a Python built without pidfds, on an old kernel and under a strict seccomp profile."""

import asyncio
import errno
import os
import signal
import subprocess

import pytest

from wingbeat.apps.local.outliving import OutlivingProcess
from wingbeat.machine.system.processes import signal_process, start_time


@pytest.fixture(autouse=True, params=["no pidfd_open", "no pidfd_send_signal", "ENOSYS", "EPERM"])
def without_pidfd(request, monkeypatch):
    def refuse(pid, flags=0):
        raise OSError(getattr(errno, request.param), request.param)

    if request.param == "no pidfd_open":
        monkeypatch.delattr(os, "pidfd_open", raising=False)
    elif request.param == "no pidfd_send_signal":
        monkeypatch.delattr(signal, "pidfd_send_signal", raising=False)
    else:
        monkeypatch.setattr(os, "pidfd_open", refuse, raising=False)


def test_only_the_process_with_that_start_time_is_signalled():
    with subprocess.Popen(["sleep", "30"]) as child:
        start = start_time(child.pid)
        assert not signal_process(child.pid, start + 1, signal.SIGKILL)
        assert signal_process(child.pid, start, signal.SIGTERM)
        assert child.wait() == -signal.SIGTERM
    assert not signal_process(child.pid, start, signal.SIGTERM)


async def test_a_live_proxy_process_is_not_reported_as_ended(tmp_path):
    process = OutlivingProcess(tmp_path / "state", tmp_path / "log", "marker")
    process.launch(["sleep", "30"], "")
    ended = asyncio.create_task(process.ended())
    await asyncio.sleep(0)
    assert not ended.done()
    await process.end()
    await ended
    assert not process.alive()
