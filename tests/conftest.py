"""What tests of several folders share: a real PostgreSQL server, and a real Kubernetes API server."""

from __future__ import annotations

import contextlib
import functools
import gc
import itertools
import os
import signal
import subprocess
import sys
import uuid
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import hypothesis
import pytest
import structlog
from tests.support import certificates, commands, stages, syncs

if TYPE_CHECKING:
    from kubernetes_server import ApiServer

    from wingbeat.kubernetes import Client

# Wingbeat has a pytest plugin, so pytest would compile all of its modules again, in every process, to rewrite asserts.
for hook in sys.meta_path:
    getattr(hook, "_must_rewrite", set()).discard("wingbeat")

# As in scripts/setup.sh: image builds in tests trust the system's certificate authorities.
os.environ.setdefault("UV_SYSTEM_CERTS", "1")

# A shell's background jobs ignore SIGINT, and the commands that tests interrupt would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)

PROBES = {"bubblewrap": "bwrap --unshare-all --ro-bind / / true", "user namespaces": "unshare -Urm true"}
PROBES["a C compiler"] = "command -v cc"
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

certificates.load_once()


def pytest_addoption(parser):
    parser.addoption("--stage", choices=("default", "processes"), help="run only the tests of this stage of the gate")


@pytest.hookimpl(wrapper=True, optionalhook=True)
def pytest_xdist_auto_num_workers(config):
    """The tests of `make test` wait for timers, threads and a server so often that a core would stay half idle."""
    cores = yield
    return cores + 1 if config.getoption("stage") == "default" else cores


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config):
    if config.getoption("stage") == "default":
        config.pluginmanager.register(stages.ProcessGuard())
    # `.ci/run` reads durations and skips from these files. Tests that run pytest themselves must not add to them.
    if folder := os.environ.pop("WINGBEAT_JUNIT_FOLDER", None):
        config.option.xmlpath = f"{folder}/{uuid.uuid4().hex}.xml"


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    if stage := config.getoption("stage"):
        stages.select(stage, items, config)
    for item in items:
        item.add_marker(pytest.mark.xdist_group(stages.group_of(item)))
        if "knative_resources" in item.fixturenames:
            item.add_marker(pytest.mark.knative)
        if (needs := item.get_closest_marker("needs")) and not _available(needs.args[0]):
            item.add_marker(pytest.mark.skip(reason=f"NOT RUN: needs {needs.args[0]}"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    with syncs.skipped() if stages.stage_of(item) == "default" else contextlib.nullcontext():
        return (yield)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    commands.fork_servers = stages.forks_servers(item)


@pytest.hookimpl(wrapper=True)
def pytest_report_to_serializable():
    """A lone surrogate in a log or a traceback would crash the xdist worker that sends it."""
    return _encodable((yield))


def _encodable(value):
    if isinstance(value, dict):
        return {key: _encodable(each) for key, each in value.items()}
    if type(value) in (list, tuple):
        return type(value)(map(_encodable, value))
    return value.encode(errors="backslashreplace").decode() if isinstance(value, str) else value


@functools.cache
def _available(feature):
    return subprocess.run(PROBES[feature], shell=True, capture_output=True).returncode == 0


def pytest_collection_finish():
    # Otherwise every full garbage collection walks all imported modules and collected tests.
    gc.freeze()
    gc.set_threshold(20_000, 20, 20)


@pytest.fixture(scope="session")
def starts_processes():
    """Every fixture and test that starts Python or a server uses this, which moves it to the stage `processes`."""


@pytest.fixture(scope="session")
def base_environment(tmp_path_factory, starts_processes):
    """`link_into` saves an image store from building and compiling the SDK."""
    from tests.support.base_environment import BaseEnvironment

    folder = tmp_path_factory.getbasetemp()
    return BaseEnvironment((folder.parent if "PYTEST_XDIST_WORKER" in os.environ else folder) / "base-environment")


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


@contextlib.contextmanager
def _postgresql_database(server, template="template1"):
    import psycopg

    name = f"test{next(_numbers)}"
    with psycopg.connect(server.format(name="postgres"), autocommit=True) as db:
        db.execute(f"CREATE DATABASE {name} TEMPLATE {template}")
    yield name
    with psycopg.connect(server.format(name="postgres"), autocommit=True) as db:
        db.execute(f"DROP DATABASE {name} WITH (FORCE)")


@pytest.fixture
def postgresql_url(postgresql_server: str) -> Iterator[str]:
    """An empty database of its own."""
    with _postgresql_database(postgresql_server) as name:
        yield postgresql_server.format(name=name)


@pytest.fixture(scope="session")
def _migrated_template(postgresql_server):
    from tests.support.databases import migrate

    with _postgresql_database(postgresql_server) as name:
        migrate(postgresql_server.format(name=name))
        yield name


@pytest.fixture
def migrated_postgresql_url(postgresql_server, _migrated_template):
    """A database of its own, with the newest schema."""
    with _postgresql_database(postgresql_server, _migrated_template) as name:
        yield postgresql_server.format(name=name)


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
