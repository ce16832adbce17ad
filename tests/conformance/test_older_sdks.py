"""Clients with real older SDKs from the package index."""

import functools
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from tests.conformance.conftest import Server, run_name
from uv import find_uv_bin

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def sdk(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    """Returns the `bin` folder of a virtual environment with that SDK."""

    @functools.cache
    def install(version: str) -> Path:
        venv = tmp_path_factory.mktemp("sdk")
        subprocess.run([find_uv_bin(), "venv", "-q", "--python", sys.executable, venv], check=True)
        subprocess.run([find_uv_bin(), "pip", "install", "-q", "--python", venv, f"flyte=={version}"], check=True)
        return venv / "bin"

    return install


def submit(server: Server, client: Path, *args: str) -> str:
    return run_name(server.run(str(client / "flyte"), "--config", str(server.data / "flyte.yaml"), "run", *args))


@pytest.mark.parametrize("version", ["2.5.5", "2.5.20", "2.6.0"])
def test_reusable_environments_run(start_server, sdk, version):
    server = start_server()
    details = server.finish(submit(server, sdk(version), "versioned.py", "reused"), timeout=300)
    assert details["outputs"] == [[version, "True"]], details["root"]
