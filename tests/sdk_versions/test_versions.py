"""Each supported SDK version as the client, in tasks and in an app, against the locked server."""

import json
import subprocess
import sys
from pathlib import Path

import httpx
import pytest
from tests.sdk_versions.programs.trees import TREE
from tests.support.server import ISOLATED, Server
from uv import find_uv_bin

from wingbeat.images.resolve import MINIMUM_SDK

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
ROOT = Path(__file__).parents[2]
PROGRAMS = Path(__file__).with_name("programs")
VERSIONS = {MINIMUM_SDK: f"flyte=={MINIMUM_SDK}", "2.8": "flyte==2.8.*", "2.11": "flyte==2.11.*", "newest": "flyte"}


class Client:
    """A virtual environment with one version of the SDK, and wingbeat-client from this tree."""

    def __init__(self, server, folder, requirement):
        self.server, self.folder, self.bin = server, folder, folder / "venv/bin"
        self.config = server.data / "flyte.yaml"
        packages = (requirement, "pandas", "pyarrow", ROOT / "packages/wingbeat-client")
        fresh = ("--upgrade-package", "flyte", "--reinstall-package", "wingbeat-client")
        subprocess.run([find_uv_bin(), "venv", "-q", "--python", sys.executable, folder / "venv"], check=True)
        subprocess.run(
            [find_uv_bin(), "pip", "install", "-q", "--python", folder / "venv", *fresh, *packages], check=True
        )
        self.version = self.run(self.bin / "python", "-c", "import flyte; print(flyte.__version__)").strip()

    def run(self, *command, cwd=None, **variables):
        result = self.server.run(*command, cwd=cwd or self.folder, timeout=400, TMPDIR=str(self.folder), **variables)
        assert "does not fit" not in result.flat and "Failed to load" not in result.flat, result.text
        return result.out

    def workflow(self, label, *wrapper):
        """Runs the workflow and reads its outputs. Returns the run's name and the path of its first output."""
        name = f"{label}-{self.version.replace('.', '-')}"
        try:
            return name, self.run(*wrapper, self.bin / "python", PROGRAMS / "client.py", self.config, name).split()[-1]
        except AssertionError:
            for log in self.server.data.glob(f"logs/**/{name}/*/*.log"):
                print(log, log.read_text()[-3000:], sep="\n")
            raise


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = Server(tmp_path_factory.mktemp("data"), tmp_path_factory.mktemp("home"))
    server.up()
    yield server
    server.stop()


@pytest.fixture(scope="module", params=VERSIONS)
def client(request, server, tmp_path_factory):
    return Client(server, tmp_path_factory.mktemp("client"), VERSIONS[request.param])


@pytest.fixture(scope="module")
def local_run(client):
    return client.workflow("local")


def test_a_local_client_runs_the_workflow_and_reads_by_path(client, local_run):
    name, path = local_run
    assert Path(path).is_relative_to(client.server.data)
    assert "parquet" in client.run(client.bin / "flyte", "--config", client.config, "get", "io", name)


@pytest.mark.needs("bubblewrap")
def test_a_remote_client_runs_the_workflow_and_reads_through_the_server(client):
    _, path = client.workflow("remote", sys.executable, "-I", ISOLATED, client.server.data, "--")
    assert path.startswith("wingbeat:///")


def test_the_outputs_of_runs_that_have_not_succeeded_raise(client):
    failed = client.run(client.bin / "python", ROOT / "tests/remote/programs/endings.py", client.config).split()[-1]
    assert client.server.details(failed)["phase"] == "FAILED"


def test_an_app_gets_the_outputs_as_parameters(client, local_run):
    name, _ = local_run
    client.run(client.bin / "flyte", "--config", client.config, "serve", "display.py", "env", cwd=PROGRAMS, RUN=name)
    apps = json.loads(client.server.run("wingbeat", "apps", "--data-dir", client.server.data, "-o", "json").out)
    (url,) = (app["url"] for app in apps if app["app"]["name"] == f"display-{name}")
    response = httpx.get(f"{url}/", trust_env=False, timeout=120).raise_for_status()
    assert response.json() == {"sdk": client.version, "note": "note", "tree": TREE}


def test_a_task_with_traces_that_return_nothing_is_retried(client):
    name = f"valueless-{client.version.replace('.', '-')}"
    command = ("run", "--name", name, "valueless.py", "retried")
    client.run(client.bin / "flyte", "--config", client.config, *command, cwd=ROOT / "tests/conformance/programs")
    done = client.server.finish(name, 400)
    assert (done["phase"], done["root"]["attempts"]) == ("SUCCEEDED", 2), done["root"]
