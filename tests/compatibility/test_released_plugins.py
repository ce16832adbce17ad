"""Plugins of each release since 0.5.0, taken unchanged from git history, work with today's server."""

import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest
from tests.compatibility import releases
from tests.conformance.conftest import start_server  # noqa: F401
from tests.conformance.test_plugins import check_fan_out, check_sensor, install

# ruff: noqa: F811
pytestmark = [pytest.mark.slow, pytest.mark.client, pytest.mark.timeout(600)]

VERSIONS = list(releases.COMMITS)
PROMISED = VERSIONS[VERSIONS.index("0.5.0") :]
GUIDE = "docs/development/plugins.md"

GUIDES_SNIPPETS = """
import asyncio, pathlib
from typing import Any
from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.core.tasks_pb2 import TaskTemplate
from wingbeat.plugins.testing import drive, make_context
from wingbeat.storage import FolderStorage

{subclass}
Declared = FileSensorPlugin

{migration}

class Sensor(FileSensorPlugin, Declared):
    async def handle(self, context):
        print("state:", context.state)
        return Transition(phase=PluginPhase.SUCCESS)

async def main(tmp_path, plugin, template, literal):
    {make_context}
    context.state = {{"v": 1, "path": "letter"}}
    {drive}
    print([each.phase.name for each in transitions])

asyncio.run(main(pathlib.Path.cwd(), Sensor(None), TaskTemplate(type="file-sensor"), Literal()))
"""


@pytest.fixture(scope="module", params=PROMISED)
def release(request, tmp_path_factory, starts_processes):
    folder = tmp_path_factory.mktemp("release")
    releases.export(request.param, folder, "examples", "packages", "src/wingbeat/sdk", "tests/remote/programs", GUIDE)
    return folder


def test_the_sensor_plugin_runs(release, start_server, tmp_path):
    check_sensor(start_server, tmp_path, release / "examples/plugin")


def test_the_batch_plugin_runs(release, tmp_path):
    check_fan_out(tmp_path, release / "examples/batch_plugin")


def test_the_sensor_plugins_own_tests_pass(release, tmp_path):
    example = release / "examples/plugin"
    command = [sys.executable, "-m", "pytest", "-q", "--basetemp", str(tmp_path / "temp")]
    done = subprocess.run(command, cwd=example, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_snippets_of_the_plugin_guide_run(release, tmp_path):
    """The guide's last snippet is an outline of the batch plugin."""
    subclass, testing, migration, _ = re.findall(r"(?s)```python\n(.*?)```", (release / GUIDE).read_text())
    make_context, drive = testing.splitlines()
    program = GUIDES_SNIPPETS.format(subclass=subclass, migration=migration, make_context=make_context, drive=drive)
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert "'paths': ['letter']" in done.stdout and "['SUCCESS']" in done.stdout


@pytest.mark.needs("bubblewrap")
@pytest.mark.parametrize("option", ["--no-auth", "--auth"])
def test_the_client_plugin_sends_and_opens_files_folders_and_frames(release, start_server, tmp_path, option):
    site = tmp_path / "site"
    shutil.copytree(release / "src/wingbeat/sdk", site / "wingbeat_client")  # as its build hook does
    path = install(site, release / "packages/wingbeat-client")

    server = start_server(option)
    config = server.data / "flyte.yaml"
    if option == "--auth":
        server._log_in()
        config = server.home / "runner" / "config.yaml"
    # Without its metadata, the SDK does not load today's plugin.
    server.isolate_clients(*Path(sysconfig.get_path("purelib")).glob("wingbeat-*.dist-info"))

    program = release / "tests/remote/programs/exchange.py"
    done = server.run(sys.executable, program, config, cwd=tmp_path, TMPDIR=str(tmp_path), PYTHONPATH=path)
    assert "all checked" in done.out
