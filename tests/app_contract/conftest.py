"""The back ends of the app contract. To add one, write a class in back_ends.py, and a fixture that BACK_ENDS names."""

import contextlib
import itertools
import shutil
from pathlib import Path

import pytest
from tests.auth.conftest import Team
from tests.support.server import Server

from .back_ends import App, Knative, OneMachine, Slurm

PROGRAMS = Path(__file__).with_name("programs")
BACK_ENDS = {
    OneMachine.name: ("one_machine", []),
    Slurm.name: ("slurm", [pytest.mark.slurm]),
    Knative.name: ("knative", [pytest.mark.node]),
}
_numbers = itertools.count(1)


def on(name, *more, id=None):
    """A parameter for the fixture `back_end`, with further ones."""
    return pytest.param(name, *more, marks=BACK_ENDS[name][1], id=id or "-".join((name, *more)))


@pytest.fixture(params=[on(name) for name in BACK_ENDS])
def back_end(request):
    chosen = request.getfixturevalue(BACK_ENDS[request.param][0])
    with chosen.network():
        yield chosen


@pytest.fixture
def deploy(back_end):
    """Deploys an app, which is deleted after the test."""
    with contextlib.ExitStack() as stack:

        def deploy(name=None, **settings):
            app = App(back_end, name or f"app{next(_numbers)}", **settings)
            stack.callback(app.delete)
            stack.callback(lambda: print(app.diagnose()))
            app.deploy()
            return app

        yield deploy


@pytest.fixture(scope="session")
def one_machine(tmp_path_factory):
    server = Team(tmp_path_factory.mktemp("apps"), "--apps-certificate", "local")
    server.programs = PROGRAMS
    server.up()
    try:
        server.trust(server.data / "auth" / "authority.pem")
        yield OneMachine(server)
    finally:
        server.stop()


@pytest.fixture(scope="session")
def slurm():
    from tests.slurm.cluster import Cluster, LoginServer, wheels_of

    with Cluster() as cluster:
        shutil.copytree(wheels_of("streamlit"), cluster.software / "wheels", dirs_exist_ok=True)
        server = LoginServer(cluster, {"slurm_queues": {"cpu": "-p main"}, "slurm_default_queue": "cpu"}, PROGRAMS)
        server.up()
        try:
            yield Slurm(server)
        finally:
            server.stop()


@pytest.fixture(scope="session")
def knative(tmp_path_factory):
    from tests.guides.installed import installed
    from tests.guides.knative import KOURIER

    with installed(tmp_path_factory.mktemp("installed"), apps=True) as server:
        server.programs = PROGRAMS
        yield Knative(server, KOURIER)


@pytest.fixture(scope="session")
def one_namespace(tmp_path_factory):
    """`serve` beside a node, with the layout of Flyte's own back end. It excludes `knative`."""
    from tests.conformance.cluster import serving, serving_apps

    root = tmp_path_factory.mktemp("apps")
    server = Server(root / "data", root / "home")
    server.programs = PROGRAMS
    with serving(server, tmp_path_factory.mktemp("shared")), serving_apps(server) as gateway:
        yield Knative(server, gateway, 8443)
