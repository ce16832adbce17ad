"""The cache of programs that all checkouts share."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from kubernetes_server import alone_in

BUILDS = """
import sys
from pathlib import Path
from kubernetes_server import alone_in
with alone_in(Path(sys.argv[1])):
    print((Path(sys.argv[1]) / "program").read_text())
"""


@pytest.mark.usefixtures("starts_processes")
def test_who_builds_waits_for_another_checkout_says_so_and_finds_what_that_one_made(tmp_path: Path) -> None:
    command = [sys.executable, "-c", BUILDS, tmp_path]
    scripts = Path(__file__).parents[2] / "scripts"
    with alone_in(tmp_path):
        other = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, cwd=scripts)
        assert other.stderr is not None
        assert other.stderr.readline() == f"another process builds in {tmp_path}; waiting for it\n"
        (tmp_path / "program").write_text("made")
    out, errors = other.communicate()
    assert (other.returncode, out, errors) == (0, "made\n", "")
