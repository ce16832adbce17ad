"""A server in each mode, and clients that have Flyte's plugins. Run these tests with `.ci/run flyte-plugins`."""

import contextlib
import socket
import ssl
import subprocess
from pathlib import Path

import httpx
import pytest
from tests.auth.conftest import Team, bearer
from tests.serving import hub
from tests.support.ports import reserve_ports
from tests.support.result import run_name
from tests.support.server import Server
from tests.support.waiting import until

from . import environment
from .services import serving

PROGRAMS = Path(__file__).with_name("programs")
MODES = ("host", "sandbox")


class User:
    """Runs `flyte` from a virtual environment that has the example's packages."""

    def __init__(self, server, config, http, **variables):
        """`http` has the options of httpx with which the user calls apps."""
        self.server, self.config, self.http, self.variables = server, config, http, variables

    def flyte(self, venv, *args, cwd=PROGRAMS):
        command = (venv / "bin/python", venv / "bin/flyte", "--config", self.config, *args)
        return self.server.run(*command, cwd=cwd, timeout=500, **self.variables)

    def start(self, plugin, *inputs, options=()):
        venv, program = environment.client(environment.PLUGINS[plugin]), f"with_{plugin.partition('-')[0]}.py"
        return run_name(self.flyte(venv, "run", *options, program, "main", *inputs))

    def finish(self, run):
        """The details of a run that must succeed."""
        details = self.server.finish(run, 400)
        assert details["phase"] == "SUCCEEDED", f"{details['root']['error']}\n{self.server.logs(run)}"
        return details


@contextlib.contextmanager
def user_of(mode, root, *shared, **variables):
    """`shared` are options that only a server with sandboxes needs."""
    sandbox = mode == "sandbox"
    server = Team(root, "--isolation", "sandbox", *shared) if sandbox else Server(root / "data", root / "home")
    server.env.pop("PYTHONDONTWRITEBYTECODE", None)
    server.up(**variables)
    try:
        server.ask("runs")  # Starts the reading client, before several threads would.
        if sandbox:
            folder = server.home / "ada"
            server.wingbeat("users", "add", "ada", "--role", "default=runner", "--folder", folder)
            trusted, key = str(folder / "ca-bundle.pem"), (folder / "key").read_text().strip()
            http = {"headers": bearer(key), "verify": ssl.create_default_context(cafile=trusted)}
            yield User(server, folder / "config.yaml", http, SSL_CERT_FILE=trusted)
        else:
            yield User(server, server.data / "flyte.yaml", {})
    finally:
        server.stop()


@pytest.fixture(scope="session")
def services():
    routes = Path("/proc/net/route").read_text().splitlines()[1:]
    assert not routes, "these libraries contact their makers: use `.ci/run flyte-plugins`, which isolates them"
    with serving() as server:
        yield server


def is_listening(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture(scope="session")
def mlflow(services, tmp_path_factory):
    """The URL of a real tracking server."""
    port, folder = reserve_ports(services), tmp_path_factory.mktemp("mlflow")
    command = [environment.client("tracking") / "bin/mlflow", "server", "--workers=1", f"--port={port}"]
    env = {"PATH": "/usr/bin", "HOME": folder, "DO_NOT_TRACK": "1", "MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false"}
    with subprocess.Popen(command, cwd=folder, env=env) as process:
        try:
            until(lambda: is_listening(port), 200, "MLflow's server listens", interval=0.2)
            yield f"http://127.0.0.1:{port}"
        finally:
            process.terminate()


@pytest.fixture(scope="session", params=MODES)
def user(request, tmp_path_factory, services, mlflow):
    """Of a server that builds images from the fetched wheels."""
    root, wheels = tmp_path_factory.mktemp(request.param), environment.wheels()
    shared = [f"--share-port={httpx.URL(url).port}" for url in (services.url, mlflow)]
    index = {"UV_OFFLINE": "1", "UV_FIND_LINKS": str(wheels), "UV_CACHE_DIR": str(wheels.with_name("uv"))}
    with user_of(request.param, root, *shared, **index) as user:
        yield user


@pytest.fixture(scope="session")
def mirror():
    """Serves the program pixi."""
    with hub.serving(environment.pixi().parent) as server:
        yield server


@pytest.fixture(scope="session", params=MODES)
def online_user(request, tmp_path_factory, mirror):
    """Of a server that can reach PyPI and conda-forge."""
    with user_of(request.param, tmp_path_factory.mktemp(request.param), f"--share-port={mirror.server_port}") as user:
        yield user
