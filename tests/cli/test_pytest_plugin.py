"""The pytest plugin, in the test suite of a user's project."""

import os
import sys

import pytest
from tests.support.commands import run_command

pytestmark = pytest.mark.client
FILES = {
    "pyproject.toml": "[tool.pytest.ini_options]\npythonpath = ['src']\n",
    "data/count.txt": "3",
    "src/shop/__init__.py": "",
    "src/shop/price.txt": "4",
    "src/shop/flow.py": """
from pathlib import Path
import flyte

env = flyte.TaskEnvironment("tested", include=["../../data"], queue="slow")

@env.task
def bill() -> int:
    return int(Path("data/count.txt").read_text()) * int(Path(__file__).with_name("price.txt").read_text())
""",
    "tests/__init__.py": "",
    "tests/conftest.py": """
import pytest

@pytest.fixture(scope="session")
def wingbeat_options():
    return ["--queues", "slow=1"]
""",
    "tests/test_flow.py": """
import sys

def test_nothing_is_loaded_until_the_fixture_is_used():
    assert {name for name in sys.modules if name.startswith(("flyte", "wingbeat."))} == {"wingbeat.pytest_plugin"}

def test_on_the_server(wingbeat_server):
    import flyte
    from shop.flow import bill

    run = flyte.run(bill)
    run.wait(quiet=True)
    assert run.url.startswith("http") and run.outputs()[0] == 12

def test_the_sdk_is_no_longer_connected():
    import flyte._initialize

    assert not flyte._initialize.is_initialized()
""",
}


def test_the_fixture_runs_a_package_on_a_server_of_its_own(tmp_path, starts_processes):
    for name, text in FILES.items():
        (path := tmp_path / "project" / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    elsewhere = {"FLYTE_ADMIN_ENDPOINT": "127.0.0.1:1", "WINGBEAT_DATABASE": "postgresql://127.0.0.1:1/real"}
    env = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "DO_NOT_TRACK": "1", **elsewhere}
    command = [sys.executable, "-m", "pytest", "--basetemp", str(tmp_path / "temp")]
    done = run_command(command, env=env, cwd=tmp_path / "project/tests", merge_output=True, timeout=200)
    assert done.returncode == 0 and "3 passed" in done.stdout, done.stdout
    status = [sys.executable, "-m", "wingbeat.cli", "status", "--data-dir", str(tmp_path / "temp/wingbeat0")]
    assert "not running" in run_command(status, env={"HOME": str(tmp_path)}, merge_output=True).stdout
