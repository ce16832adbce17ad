"""A layered image reaches the node as docs/kubernetes/images.md says: the SDK builds it with Podman and pushes it to a
private registry, and containerd pulls it. The two public images that the build starts from are made here."""

import base64
import contextlib
import json
import re
import socket
import subprocess
import sys
import tarfile
import zipfile

import pytest
import yaml
from kubernetes_node import HOST
from kubernetes_operators import environment
from kubernetes_server import end_with_parent
from tests.conformance.cluster import NAMESPACE, base_image
from tests.helm.tools import until
from uv import find_uv_bin

from .conftest import PATIENCE, PROGRAMS
from .images import image_archive

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
REGISTRY, INDEX = (HOST, 5000), ("127.0.0.1", 5001)  # The tests have their own network namespace.
ADDRESS = "{}:{}".format(*REGISTRY)
HTPASSWD = "tests:$2b$04$OanxNnRDzSdyvo2gi2gYbuddZIKzAwSrWZZCJQLlHxZ.Tp3RoH92C\n"  # The password is `tests`.


@contextlib.contextmanager
def listening(address, command, log):
    def accepts():
        with socket.socket() as probe:
            return probe.connect_ex(address) == 0

    with log.open("wb") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output, preexec_fn=end_with_parent)
    try:
        until(accepts, f"{command[0]} listens")
        yield
    finally:
        process.kill()
        process.wait()


@pytest.fixture
def registry(site, tmp_path):
    (tmp_path / "htpasswd").write_text(HTPASSWD)
    config = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": str(tmp_path / "registry")}},
        "http": {"addr": ADDRESS},
        "auth": {"htpasswd": {"realm": "tests", "path": str(tmp_path / "htpasswd")}},
    }
    (tmp_path / "registry.yaml").write_text(yaml.safe_dump(config))
    site.node.trust(ADDRESS)
    with listening(REGISTRY, ["docker-registry", "serve", tmp_path / "registry.yaml"], tmp_path / "registry.log"):
        yield


@pytest.fixture
def index(tmp_path):
    """A package index with one package, `greeting`."""
    folder = tmp_path / "index" / "greeting"
    folder.mkdir(parents=True)
    with zipfile.ZipFile(folder / "greeting-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("greeting.py", "WORD = 'hello'\n")
        wheel.writestr("greeting-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: greeting\nVersion: 1\n")
        wheel.writestr("greeting-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr("greeting-1.dist-info/RECORD", "")
    command = [sys.executable, "-m", "http.server", "--bind", INDEX[0], "--directory", folder.parent, str(INDEX[1])]
    with listening(INDEX, command, tmp_path / "index.log"):
        yield


@pytest.fixture
def podman(site, registry, tmp_path):
    """Environment variables for a Podman that has the two base images and is logged in to the registry."""
    (tmp_path / "registries.conf").write_text(f'[[registry]]\nlocation = "{ADDRESS}"\ninsecure = true\n')
    env = {
        **base_image.configuration(tmp_path / "podman"),
        "CONTAINERS_REGISTRIES_CONF": str(tmp_path / "registries.conf"),
        "REGISTRY_AUTH_FILE": str(tmp_path / "auth.json"),
        "FLYTE_DOCKER_BUILD_EXTRA_ARGS": "--network=host --omit-history",  # The base image has no history.
    }
    with tarfile.open(tmp_path / "uv.tar", "w") as archive:
        archive.add(find_uv_bin(), "uv")
    (builder,) = environment().glob("lib/*/site-packages/flyte/_internal/imagebuild/docker_builder.py")
    uv = re.search(r"FROM (\S+) AS uv", builder.read_text())[1]
    site.run("podman", "import", tmp_path / "uv.tar", uv, **env)
    site.run("podman", "load", "--input", image_archive(), timeout=PATIENCE, **env)
    site.run("podman", "login", "--username=tests", "--password=tests", ADDRESS, **env)
    yield env
    site.run("podman", "rmi", "--all", "--force", **env)


def allow_pulling(site):
    core = f"/api/v1/namespaces/{NAMESPACE}"
    login = json.dumps({"auths": {ADDRESS: {"auth": base64.b64encode(b"tests:tests").decode()}}})
    secret = {"type": "kubernetes.io/dockerconfigjson", "stringData": {".dockerconfigjson": login}}
    site.api.request("POST", f"{core}/secrets", {"metadata": {"name": "registry"}, **secret})
    account = {"metadata": {"name": "default"}, "imagePullSecrets": [{"name": "registry"}]}
    site.api.request("PUT", f"{core}/serviceaccounts/default", account)


def test_the_node_pulls_the_image_that_the_sdk_built_and_pushed(site, podman, index, tmp_path):
    config = yaml.safe_load((site.data / "flyte.yaml").read_text())
    config["image"] = {"builder": "local-podman", "registry": ADDRESS}
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(config))
    client = {"config": tmp_path / "config.yaml", "timeout": PATIENCE, **podman}

    site.run(environment() / "bin" / "python", PROGRAMS / "layered.py", client["config"], timeout=PATIENCE, **podman)
    allow_pulling(site)
    run = site.submit("layered", "main", **client)
    seen = site.finish(run, PATIENCE)
    assert seen["outputs"] == ["hello, cluster"], seen["root"]
    (pod,) = site.pods_of(run)
    assert pod["status"]["containerStatuses"][0]["imageID"].startswith(f"{ADDRESS}/flyte@sha256:")
