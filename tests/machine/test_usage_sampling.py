"""Sampling reads only the zygotes' descendants, and finds what a scan of the host finds."""

import os
import signal
from unittest import mock

import pytest
from machine_support import ended, reached, until

from wingbeat.machine import ProcessState
from wingbeat.machine.system import host
from wingbeat.machine.system.processes import ProcessTable, Root, start_time

MIB = 1 << 20
FAMILY = """
import subprocess, sys, threading, time
hold = [sys.executable, "-ISc", "import os, time; x = b'x' * (40 << 20); os.write(1, b'up\\\\n'); time.sleep(600)"]
in_background = ["/bin/sh", "-c", '"$@" &', "sh", *hold]
subprocess.run(in_background, start_new_session=True)  # a daemon
subprocess.run(in_background, env={})  # an orphan without the marker
threading.Thread(target=lambda: subprocess.run(hold, env={})).start()
time.sleep(600)
"""


@pytest.mark.parametrize("case", ["usual", "zygote killed", "kernel without children"])
async def test_daemons_orphans_and_children_of_threads_are_measured(folders, monkeypatch, case):
    async with folders.running() as machine:
        await machine.launch(folders.python("family", FAMILY))
        pid = (await reached(machine, "family", ProcessState.RUNNING)).pid
        await until(lambda: len(folders.output("family")) == 3)
        root = Root(token="family", pid=pid, start=start_time(pid))
        if case == "usual":
            with mock.patch.object(host, "pids", wraps=host.pids) as scan:
                assert (await machine.memory_in_use(["family"]))["family"] > 120 * MIB
            assert scan.called != host.lists_children()
        elif case == "zygote killed":
            zygote = host.stat(pid).parent
            os.kill(zygote, signal.SIGKILL)
            while host.stat(pid).parent == zygote:  # Without yielding, so that the machine does not react yet.
                os.sched_yield()
        else:
            monkeypatch.setattr(host, "lists_children", lambda: False)
        found = {process.pid for process in ProcessTable.read_launches(folders.marker, [root]).tree(root)}
        assert found == {process.pid for process in ProcessTable.read(folders.marker).tree(root)}
        assert len(found) == 4


async def test_they_count_toward_a_polled_memory_limit(folders):
    async with folders.running(memory_limits="watchdog") as machine:
        await machine.launch(folders.python("family", FAMILY, memory_limit=120 * MIB))
        await ended(machine, "family")
        assert machine.had_memory_kill("family")
