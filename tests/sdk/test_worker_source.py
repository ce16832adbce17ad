"""The program that pods get needs neither Wingbeat nor a file of it."""

import subprocess
import sys

import pytest

from wingbeat.sdk import worker
from wingbeat.sdk.reusable.server import UNABLE


@pytest.mark.parametrize("program", [["-c", worker.pod_source()], [worker.__file__]], ids=["pod", "path"])
def test_the_worker_loads_from_the_standard_library_alone_and_reports_the_missing_sdk(program, tmp_path):
    command = [sys.executable, "-S", *program, "socket", "1"]
    done = subprocess.run(command, cwd=tmp_path, env={}, capture_output=True, text=True)
    assert done.returncode == UNABLE, done.stderr
    assert "No module named 'flyte'" in done.stderr
