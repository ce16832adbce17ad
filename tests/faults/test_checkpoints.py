"""Every launch resumes from the newest checkpoint, however the launch before it ended."""

from __future__ import annotations

import os
import signal

import pytest
from faults_support import until

pytestmark = [pytest.mark.faults, pytest.mark.slow, pytest.mark.timeout(300)]


def test_training_resumes_after_a_kill_a_failure_an_attempt_without_a_save_and_a_stop(server, tmp_path):
    def saved(task, launch):
        marker = tmp_path / task / str(launch)
        return int(until(lambda: marker.exists() and marker.read_text(), 60, f"launch {launch} of {task} has saved"))

    server.up("--cpus", "4")
    runs = {}
    for task in ("in_process", "in_worker"):
        (tmp_path / task).mkdir()
        runs[task] = server.start("training", task, "--folder", str(tmp_path / task))
    for task in runs:
        os.kill(saved(task, 1), signal.SIGKILL)
    for task in runs:
        saved(task, 4)
    server.stop()
    server.up("--cpus", "4")
    for run in runs.values():
        seen = server.details(run)
        assert seen["phase"] == "SUCCEEDED"
        assert seen["outputs"] == ["launch1/attempt2 launch2/attempt2 launch4/attempt4 launch5/attempt4"]
        assert "resuming from the checkpoint of attempt 4" in server.wingbeat("why", run).stdout
