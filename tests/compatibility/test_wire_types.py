"""mypy sees the fields of protobuf messages."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PROGRAM = """
from flyteidl2.workflow.run_service_pb2 import CreateRunRequest

def handle(request: CreateRunRequest) -> None:
    print(request.run_id.name, request.ByteSize())
    print(request.run_idd)
    print(request.ByteSise())
"""


@pytest.mark.timeout(300)
def test_a_misspelled_request_field_fails_the_type_check(tmp_path):
    command = [sys.executable, "-m", "mypy", "--cache-dir", tmp_path, "-c", PROGRAM]
    config = tmp_path / "pyproject.toml"  # `files` cannot be combined with -c
    config.write_text((ROOT / "pyproject.toml").read_text().replace('files = ["src/wingbeat"]', ""))
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stdout
    assert '"CreateRunRequest" has no attribute "run_idd"' in output
    assert '"CreateRunRequest" has no attribute "ByteSise"' in output
    assert "Found 2 errors" in output
