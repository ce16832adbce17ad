"""The program that pods get needs neither Wingbeat nor a file of it."""

import subprocess
import sys

import pytest

from wingbeat.plugins.container import RUNNER
from wingbeat.plugins.pod.patched import run_patched
from wingbeat.plugins.shared_pods.build import SOURCE
from wingbeat.sdk import editor, passthrough, worker
from wingbeat.sdk.bundle import bundle
from wingbeat.sdk.reusable.server import UNABLE


@pytest.mark.parametrize("program", [["-c", SOURCE], [worker.__file__]], ids=["pod", "path"])
@pytest.mark.usefixtures("starts_processes")
def test_the_worker_loads_from_the_standard_library_alone_and_reports_the_missing_sdk(program, tmp_path):
    command = [sys.executable, "-S", *program, "socket", "1"]
    done = subprocess.run(command, cwd=tmp_path, env={}, capture_output=True, text=True)
    assert done.returncode == UNABLE, done.stderr
    assert "No module named 'flyte'" in done.stderr


@pytest.mark.parametrize(("program", "patch"), [("a0", editor), ("fserve", passthrough)])
@pytest.mark.usefixtures("starts_processes")
def test_a_patched_command_of_the_sdk_gets_its_arguments(program, patch, tmp_path):
    container = {"args": [program, "--help"]}
    assert run_patched(container, program, patch)
    done = subprocess.run([sys.executable, *container["args"][1:]], cwd=tmp_path, capture_output=True, text=True)
    assert done.stdout.startswith(f"Usage: {program} "), done.stderr


@pytest.mark.usefixtures("starts_processes")
def test_a_bundled_script_runs_as_the_main_module_and_tracebacks_name_it(tmp_path):
    command = [sys.executable, "-S", "-c", bundle(RUNNER), '{"step": "unknown"}']
    done = subprocess.run(command, cwd=tmp_path, env={}, capture_output=True, text=True)
    assert "<_wingbeat.sdk.runner>" in done.stderr and "KeyError: 'unknown'" in done.stderr
