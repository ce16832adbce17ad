"""The back ends of the attempt contract. To add one, write a fixture that yields a server, and list it in BACK_ENDS."""

import contextlib
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.support.podman import podman_store
from tests.support.server import Server

from .programs.texts import SECRET

SLOW, NODE = pytest.mark.slow, pytest.mark.node
BACK_ENDS = {
    # name: (fixture, whether tasks are reusable, marks)
    "Host": ("host", False, []),
    "Reusable worker": ("host", True, [SLOW]),
    "Sandbox": ("sandbox", False, [SLOW, pytest.mark.needs("sandboxes")]),
    "Podman": ("podman", False, [pytest.mark.podman]),
    "Apptainer": ("apptainer", False, [SLOW, pytest.mark.apptainer]),
    "Reusable Apptainer": ("apptainer", True, [SLOW, pytest.mark.apptainer]),
    "Pod": ("pod", False, [NODE]),
    "Reusable pod": ("pod", True, [NODE]),
    "Slurm job": ("slurm", False, [SLOW, pytest.mark.slurm]),
    "Reusable Slurm job": ("slurm", True, [SLOW, pytest.mark.slurm]),
}


@dataclass
class BackEnd:
    name: str
    server: Server
    reusable: bool

    def run(self, task, *args, options=()):
        mode = {"CONTRACT_REUSABLE": "1" if self.reusable else ""}
        done = self.server.go("contract", task, *args, options=options, timeout=500, **mode)
        assert done["phase"] == "SUCCEEDED", done["root"]
        return done["outputs"][0]


@pytest.fixture(scope="session", params=[pytest.param(name, marks=each[2]) for name, each in BACK_ENDS.items()])
def back_end(request, starts_processes):
    fixture, reusable, _ = BACK_ENDS[request.param]
    return BackEnd(request.param, request.getfixturevalue(fixture), reusable)


def new_server(tmp_path_factory, *options):
    root = tmp_path_factory.mktemp("contract")
    server = Server(root / "data", root / "home", *options)
    server.programs = Path(__file__).with_name("programs")
    return server


def with_secret(server):
    server.flyte("create", "secret", "text", f"--value={SECRET}")
    return server


@contextlib.contextmanager
def running(server):
    server.up()
    try:
        yield with_secret(server)
    finally:
        server.stop()


@pytest.fixture(scope="session")
def host(tmp_path_factory):
    with running(new_server(tmp_path_factory, "--containers", "sandbox")) as server:
        yield server


@pytest.fixture(scope="session")
def sandbox(tmp_path_factory):
    with running(new_server(tmp_path_factory, "--isolation", "sandbox")) as server:
        yield server


@pytest.fixture(scope="session")
def podman(tmp_path_factory):
    from tests.conformance.cluster import image_archive

    server = new_server(tmp_path_factory, "--images", "podman", "--containers", "podman")
    with podman_store() as variables:
        server.env |= variables
        server.run("podman", "load", "--quiet", "--input", image_archive(), timeout=300)
        with running(server):
            yield server


@pytest.fixture(scope="session")
def apptainer(tmp_path_factory):
    from tests.support.apptainer import equip, registry

    server = equip(new_server(tmp_path_factory, "--images", "apptainer"))
    with registry(tmp_path_factory.mktemp("registry")) as images, running(server):
        server.env["CONTRACT_IMAGE"] = f"{images.address}/flyte:1"
        yield server


@pytest.fixture(scope="session")
def pod(tmp_path_factory):
    from tests.conformance.cluster import serving

    with serving(new_server(tmp_path_factory), tmp_path_factory.mktemp("shared")) as server:
        yield with_secret(server)


@pytest.fixture(scope="session")
def slurm():
    """Every task of the programs requests resources, so parents are jobs too."""
    from tests.slurm.cluster import Cluster, LoginServer

    settings = {"slurm_queues": {"cpu": "--partition=main"}, "slurm_default_queue": "cpu", "containers": "sandbox"}
    programs = Path(__file__).with_name("programs")
    with Cluster() as cluster, running(LoginServer(cluster, settings, programs)) as server:
        yield server
