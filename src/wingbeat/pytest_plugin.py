"""The pytest fixture `wingbeat_server`. Pytest imports this in every session, so it imports the rest only on use."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest


@pytest.fixture(scope="session")
def wingbeat_options() -> list[str]:
    """Further options of `wingbeat up` for the server of `wingbeat_server`. Override it in conftest.py."""
    return []


@pytest.fixture(scope="session")
def wingbeat_data_dir(tmp_path_factory: pytest.TempPathFactory, wingbeat_options: list[str]) -> Iterator[Path]:
    """The data folder of a Wingbeat server that runs on free ports until the session ends."""
    data = tmp_path_factory.mktemp("wingbeat")
    with socket.create_server(("127.0.0.1", 0)) as probe:
        apps_port = str(probe.getsockname()[1])
    try:
        started = _wingbeat(data, "up", "--detach", "--port", "0", "--apps-port", apps_port, *wingbeat_options)
        if started.returncode:
            pytest.fail(f"the Wingbeat server did not start:\n{started.stdout}{started.stderr}", pytrace=False)
        yield data
    finally:
        _wingbeat(data, "stop")


@pytest.fixture
def wingbeat_server(wingbeat_data_dir: Path, pytestconfig: pytest.Config) -> Iterator[Path]:
    """Makes the Flyte SDK run tasks on the session's Wingbeat server during this test. Gives its data folder."""
    from wingbeat.sdk.client.testing import connected

    with connected(wingbeat_data_dir / "flyte.yaml", _project_folder(pytestconfig.rootpath)):
        yield wingbeat_data_dir


def _project_folder(rootdir: Path) -> Path:
    """Pytest's rootdir is `tests` if that has its configuration, or if there is none and pytest is started there."""
    folders = (rootdir, *rootdir.parents)
    return next((each for each in folders if (each / "pyproject.toml").exists() or (each / ".git").exists()), rootdir)


def _wingbeat(data: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """The shell's settings may name the database, storage or ports of a real server."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("WINGBEAT_")}
    command = [sys.executable, "-P", "-m", "wingbeat.cli", *arguments, "--data-dir", str(data)]
    return subprocess.run(command, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True)
