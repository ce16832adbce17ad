"""Clients with real older SDKs from the package index."""

import datetime as dt
import functools
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import flyte
import httpx
import pytest
from tests.support.result import Result, run_name
from tests.support.server import Server
from uv import find_uv_bin

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
OLDER = "2.8.0"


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


def command(server: Server, client: Path, *args: str, **variables: str) -> Result:
    return server.run(str(client / "flyte"), "--config", str(server.data / "flyte.yaml"), *args, **variables)


def submit(server: Server, client: Path, *args: str) -> str:
    return run_name(command(server, client, "run", *args))


@pytest.mark.parametrize("version", ["2.5.5", "2.5.20", "2.6.0"])
def test_reusable_environments_run(start_server, sdk, version):
    server = start_server()
    details = server.finish(submit(server, sdk(version), "versioned.py", "reused"), timeout=300)
    assert details["outputs"] == [[version, "True"]], details["root"]


def test_what_an_older_sdk_deployed_keeps_its_sdk_and_the_servers_packages(start_server, sdk):
    server, client, expected = start_server("--unknown-images", "own"), sdk(OLDER), f"{OLDER} 3 True"
    due = dt.datetime.now(dt.UTC) + dt.timedelta(seconds=10)
    command(server, client, "deploy", "earlier.py", "env", FIRST=due.isoformat())
    command(server, client, "deploy", "earlier.py", "shop")
    pickled = run_name(server.run(str(client / "python"), "earlier.py", str(server.data / "flyte.yaml")))
    details = server.finish(pickled, timeout=300)
    assert details["outputs"] == [expected], details["root"]
    details = server.finish(server.triggered("earlier.main")[0])
    assert details["outputs"] == [[expected, expected]], details["root"]
    assert httpx.get(server.reader.ask("app", name="shop")["endpoint"], timeout=100).text == expected


def test_without_an_index_an_older_task_fails_instead_of_running_on_another_sdk(server_with, sdk, tmp_path):
    server = server_with("--unknown-images", "own", UV_OFFLINE="1", UV_CACHE_DIR=str(tmp_path))
    error = server.finish(submit(server, sdk(OLDER), "earlier.py", "main"))["root"]["error"]
    assert error["code"] == "ImageBuildFailed"
    assert f"flyte {OLDER}" in error["message"] and f"again with flyte {flyte.version()}" in error["message"]


def test_a_task_keeps_its_newer_sdk_in_an_image_with_an_older_one(start_server):
    details = start_server().go("pinned", "main", timeout=300)
    assert details["outputs"] == [[flyte.version(), "iniconfig", "red"]], details["root"]
