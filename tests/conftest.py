"""What tests of several folders share: a real PostgreSQL server, and a real Kubernetes API server."""

from __future__ import annotations

import functools
import gc
import itertools
import os
import subprocess
import uuid
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import hypothesis
import pytest
import structlog

if TYPE_CHECKING:
    from kubernetes_server import ApiServer

    from wingbeat.kubernetes import Client

# As in scripts/setup.sh: image builds in tests trust the system's certificate authorities.
os.environ.setdefault("UV_SYSTEM_CERTS", "1")

PROBES = {"bubblewrap": "bwrap --unshare-all --ro-bind / / true", "user namespaces": "unshare -Urm true"}
PROBES["sandboxes"] = "command -v slirp4netns && test -w /dev/net/tun && unshare -Urn ip link add type veth"
"""What `@pytest.mark.needs` can name, and a command that succeeds where it is available."""

_numbers = itertools.count(1)

# How long one example takes says something of the machine, and nothing of the code.
hypothesis.settings.register_profile(
    "wingbeat",
    hypothesis.settings.default,
    deadline=None,
    derandomize=True,
    suppress_health_check=[hypothesis.HealthCheck.too_slow],
)
hypothesis.settings.load_profile("wingbeat")

# The default draws every traceback with all variables in it, which takes longer than many a test.
structlog.configure(
    processors=[
        *structlog.get_config()["processors"][:-1],
        structlog.dev.ConsoleRenderer(exception_formatter=structlog.dev.plain_traceback),
    ]
)


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config):
    # `.ci/run` reads durations and skips from these files. Tests that run pytest themselves must not add to them.
    if folder := os.environ.pop("WINGBEAT_JUNIT_FOLDER", None):
        config.option.xmlpath = f"{folder}/{uuid.uuid4().hex}.xml"


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    for item in items:
        if "knative_resources" in item.fixturenames:
            item.add_marker(pytest.mark.knative)
        if (needs := item.get_closest_marker("needs")) and not _available(needs.args[0]):
            item.add_marker(pytest.mark.skip(reason=f"NOT RUN: needs {needs.args[0]}"))


@functools.cache
def _available(feature):
    return subprocess.run(PROBES[feature], shell=True, capture_output=True).returncode == 0


def pytest_collection_finish():
    # Otherwise every full garbage collection walks all imported modules and collected tests.
    gc.freeze()
    gc.set_threshold(20_000, 20, 20)


@pytest.fixture(scope="session", autouse=True)
def _default_certificates_are_loaded_once():
    """Otherwise each of a thousand httpx clients spends longer on them than on its requests."""
    from httpx._transports import default as transport

    create, bundle = transport.create_ssl_context, os.environ.get("SSL_CERT_FILE")
    shared = functools.cache(create)

    def create_ssl_context(**options):
        usual = options["verify"] is True and not options["cert"] and os.environ.get("SSL_CERT_FILE") == bundle
        return (shared if usual else create)(**options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(transport, "create_ssl_context", create_ssl_context)
        yield


@pytest.fixture(scope="session")
def unused_tcp_port_factory():
    """Replaces pytest-asyncio's, whose ephemeral ports any outgoing connection can take before the test binds them."""
    from wingbeat.apps.local.ports import free_port

    return free_port


@pytest.fixture
def unused_tcp_port(unused_tcp_port_factory):
    return unused_tcp_port_factory()


@pytest.fixture(scope="session")
def postgresql_server() -> Iterator[str]:
    """A URL up to the name of the database."""
    from tests.postgresql import Postgresql

    with Postgresql() as server:
        yield server.url("{name}")


@pytest.fixture
def postgresql_url(postgresql_server: str) -> Iterator[str]:
    """An empty database of its own."""
    import psycopg

    name = f"test{next(_numbers)}"
    with psycopg.connect(postgresql_server.format(name="postgres"), autocommit=True) as db:
        db.execute(f"CREATE DATABASE {name}")
    yield postgresql_server.format(name=name)
    with psycopg.connect(postgresql_server.format(name="postgres"), autocommit=True) as db:
        db.execute(f"DROP DATABASE {name} WITH (FORCE)")


@pytest.fixture(scope="session")
def api_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    """An API server that knows TaskActions. `scripts/kubernetes_server.py build` installs it."""
    from kubernetes_server import ApiServer, built

    from wingbeat.resources.crd import definition

    programs = built()
    if programs is None:
        pytest.skip("no Kubernetes API server is built here: python scripts/kubernetes_server.py build")
    with ApiServer(tmp_path_factory.mktemp("kubernetes"), programs) as server:
        server.define(definition())
        yield server


@pytest.fixture
def namespace(api_server: ApiServer) -> str:
    """A namespace of its own."""
    name = f"test-{next(_numbers)}"
    api_server.request("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
    return name


@pytest.fixture
def kubeconfig(api_server: ApiServer) -> Path:
    return api_server.kubeconfig


@pytest.fixture
async def client(kubeconfig: Path) -> AsyncIterator[Client]:
    from wingbeat.kubernetes import Client, load_credentials

    async with Client(load_credentials(kubeconfig)) as client:
        yield client
