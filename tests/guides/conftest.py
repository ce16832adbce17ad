"""The modules share one cluster. Each installs Wingbeat anew, and its tests run in order. Run `.ci/run cluster`."""

import contextlib
import os
import subprocess

import pytest

from . import images
from .cluster import Cluster
from .user import User


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    """Later tests change the cluster, so a failure is reported with its state at that time."""
    report = yield
    if report.failed and call.when == "call" and (cluster := item.funcargs.get("cluster")):
        report.sections.append(("The cluster after the failure", cluster.report()))
    return report


@pytest.fixture(scope="session")
def podman(tmp_path_factory):
    env = images.podman(tmp_path_factory.mktemp("build") / "podman", images.ROOT)
    yield env
    subprocess.run(["podman", "rmi", "--all", "--force"], env=os.environ | env, capture_output=True, check=True)


@pytest.fixture(scope="session")
def shared_cluster(tmp_path_factory, podman):
    with contextlib.ExitStack() as stack:
        yield Cluster(tmp_path_factory.mktemp("cluster"), podman, stack)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, shared_cluster):
    with shared_cluster.unused(tmp_path_factory.mktemp("home")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def user(cluster):
    return User(cluster)
