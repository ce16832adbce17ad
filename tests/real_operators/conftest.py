"""`wingbeat serve` on a real node with Services and DNS. Run these tests with `.ci/run operators`."""

import json
import pathlib

import pytest
from kubernetes_operators import environment, start_dask, start_kuberay
from kubernetes_services import services
from tests.conformance.cluster import NAMESPACE, base_image, serving
from tests.support.result import run_name
from tests.support.server import Server

from .images import image_archive

PROGRAMS = pathlib.Path(__file__).with_name("programs")
PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"
PATIENCE = 400


class Site(Server):
    """Its `flyte` has Flyte's plugins and no Wingbeat."""

    def flyte(self, *args, config=None, **how):
        flyte = (str(environment() / "bin" / name) for name in ("python", "flyte"))
        return self.run(*flyte, "--config", str(config or self.data / "flyte.yaml"), *args, cwd=PROGRAMS, **how)

    def submit(self, program, task, *args, **how):
        return run_name(self.flyte("run", f"{program}.py", task, *args, **how))

    def pods_of(self, run):
        return json.loads(self.api.request("GET", f"{PODS}?labelSelector=run%3D{run}"))["items"]

    def wait(self, run, condition):
        return self.until(run, lambda _: condition(), PATIENCE)


@pytest.fixture(scope="session")
def site(tmp_path_factory):
    routes = pathlib.Path("/proc/net/route").read_text().splitlines()[1:]
    assert not routes, "Ray and the SDK's image builder probe the network: use `.ci/run operators`, which isolates them"
    root = tmp_path_factory.mktemp("operators")
    it = Site(root / "data", root / "home")
    it.env.pop("PYTHONDONTWRITEBYTECODE", None)
    with serving(it, tmp_path_factory.getbasetemp(), image_archive()), services(it.api, it.node):
        it.flyte("create", "secret", "engine-key", "--value", "a-key-of-the-engine")
        yield it


@pytest.fixture(scope="session")
def dask(site):
    start_dask(site.api, base_image.NAME)


@pytest.fixture(scope="session")
def ray(site):
    start_kuberay(site.api, base_image.NAME)


@pytest.fixture
def program(request):
    """Parametrized with an engine: starts its operator, and names its file in `programs`."""
    request.getfixturevalue(request.param)
    return f"on_{request.param}"
