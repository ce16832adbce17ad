"""Warm processes of reusable environments outlive the server, with the actions in them."""

from __future__ import annotations

import os
import signal

import pytest
from faults_support import until

pytestmark = pytest.mark.slow


def begun(folder):
    return sum(len(path.read_text().splitlines()) for path in folder.iterdir())


@pytest.mark.faults
def test_actions_in_warm_processes_go_on_while_the_server_is_dead_and_begin_once(server, folder, tmp_path):
    gate = tmp_path / "gate"
    server.up("--cpus", "4")
    run = server.start("warm", "waiting", "--folder", str(folder), "--gate", str(gate), "--n", "9")
    until(lambda: begun(folder) == 6, 60, "six actions in two processes with three places each")
    server.kill()
    gate.touch()
    server.up("--cpus", "4")
    seen = server.summary(run)
    assert (seen["phase"], seen["phases"], seen["attempts"]) == ("SUCCEEDED", {"SUCCEEDED": 10}, {"1": 10})
    assert begun(folder) == 9
    assert len(set(seen["outputs"][0])) == 2
    server.stop()
    assert not server.processes()


@pytest.mark.faults
def test_actions_start_again_alone_when_their_warm_process_is_killed_from_outside(server, folder, tmp_path):
    gate = tmp_path / "gate"
    server.up("--cpus", "4")
    run = server.start("warm", "waiting", "--folder", str(folder), "--gate", str(gate), "--n", "3")
    until(lambda: begun(folder) == 3, 60, "three actions")
    workers = [pid for pid in server.processes() if _is_worker(pid)]
    assert workers
    for pid in workers:
        os.kill(pid, signal.SIGKILL)
    gate.touch()
    seen = server.summary(run)
    assert (seen["phase"], seen["phases"], seen["attempts"]) == ("SUCCEEDED", {"SUCCEEDED": 4}, {"1": 4})
    server.close()


def _is_worker(pid):
    try:
        return b"WINGBEAT_TOKEN=_reuse-" in open(f"/proc/{pid}/environ", "rb").read()
    except OSError:
        return False
