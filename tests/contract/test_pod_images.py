"""On a real node, a task runs with the hooks, or fails and says why."""

import os
import sys

import pytest

pytestmark = [pytest.mark.node, pytest.mark.timeout(900)]


@pytest.mark.parametrize("layout", ["linked", "wrapper", "no python3"])
def test_in_one_namespace_a_task_runs_with_the_hooks_or_not_at_all(one_namespace, layout, starts_processes):
    pod = one_namespace
    (folder := pod.shared / layout.replace(" ", "-")).mkdir()
    program = folder / "a0"
    if layout == "wrapper":
        program.write_text('#!/bin/sh\nexec /opt/venv/bin/a0 "$@"\n')
        program.chmod(0o755)
    else:
        program.symlink_to("/opt/venv/bin/a0")
    if layout != "no python3":
        (folder / "python3").symlink_to(os.path.realpath(sys.executable))  # The image has it there, without the SDK.

    done = pod.go("layouts", "main", timeout=400, CONTRACT_PATH=f"{folder}:/usr/bin")

    if layout == "linked":
        expected = {"hooks": "True", "prefix": "/opt/venv", "program": str(program)}
        assert (done["outputs"], done["root"]["attempts"]) == ([expected], 1), done["root"]
    else:
        assert (done["phase"], done["root"]["attempts"]) == ("FAILED", 1), done["root"]
        assert "WINGBEAT_HOOKS=off" in str(done["root"])
