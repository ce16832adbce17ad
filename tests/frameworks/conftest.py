"""A server and a client with Flyte's real plugins. Run these tests with `.ci/run frameworks`."""

import pathlib

import pytest
from frameworks_environment import environment
from tests.support.result import run_name
from tests.support.server import Server

PROGRAMS = pathlib.Path(__file__).with_name("programs")


@pytest.fixture(scope="session")
def venv():
    routes = pathlib.Path("/proc/net/route").read_text().splitlines()[1:]
    assert not routes, "Ray and Spark probe the network: use `.ci/run frameworks`, which isolates them"
    return environment()


@pytest.fixture(scope="session")
def server(tmp_path_factory, venv):
    root = tmp_path_factory.mktemp("frameworks")
    it = Server(root / "data", root / "home", "--python", str(venv / "bin" / "python"))
    it.env.pop("PYTHONDONTWRITEBYTECODE", None)
    it.up()
    yield it
    it.stop()


@pytest.fixture
def run(server, venv):
    """Runs a task to its end. Returns its details, with the root's events as one text."""

    def run(program, task, phase="SUCCEEDED", options=(), inputs=()):
        flyte = (str(venv / "bin" / "python"), str(venv / "bin" / "flyte"), "--config", str(server.data / "flyte.yaml"))
        seen = server.finish(run_name(server.run(*flyte, "run", *options, program, task, *inputs, cwd=PROGRAMS)), 400)
        assert seen["phase"] == phase, seen["root"]["error"]
        return {**seen, "events": "\n".join(seen["root"]["each"][0]["reasons"])}

    return run
