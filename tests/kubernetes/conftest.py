from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from wingbeat.kubernetes import Client

from .flyte import Flyte
from .knative import DOMAIN
from .world import World, world

if TYPE_CHECKING:
    from kubernetes_server import ApiServer


@pytest.fixture
async def flyte() -> AsyncIterator[Flyte]:
    flyte = Flyte()
    await flyte.start()
    yield flyte
    await flyte.stop()


@pytest.fixture(scope="session")
def knative_resources(api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[bool]:
    """Knative's own definitions, from its release; and where it is built its webhook, which then judges all
    Services. True with it."""
    from knative_server import Webhook, built, define
    from kubernetes_server import CannotBuild

    program = built("webhook")
    try:
        define(api_server, () if program else ("Service", "Revision"))
    except CannotBuild as error:
        pytest.skip(str(error))
    if program is None:
        yield False
        return
    config = {  # Feature flags and limits are Knative's defaults.
        "network": {"domain-template": "{{.Name}}.{{.Domain}}"},
        "domain": {DOMAIN: ""},
        "autoscaler": {"allow-zero-initial-scale": "true"},
    }
    with Webhook(api_server, tmp_path_factory.mktemp("knative"), program, config):
        yield True


@pytest.fixture(scope="session")
def knative_controller(
    api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory, knative_resources: bool
) -> Iterator[None]:
    """One for all: the next one would wait a minute for the lease of the one before."""
    from knative_server import built, start

    program = built("controller")
    if program is None or not knative_resources:
        pytest.skip("Knative is not built here: python scripts/knative_server.py build")
    process = start(program, api_server, tmp_path_factory.mktemp("controller") / "log")
    yield
    process.kill()
    process.wait()


@pytest.fixture
async def cluster(client: Client, namespace: str, tmp_path: Path) -> AsyncIterator[World]:
    async with world(client, namespace, tmp_path) as it:
        yield it


@pytest.fixture(scope="session")
def operator_resources(api_server: ApiServer) -> None:
    """What operators work on, as their makers define it. The tests are the operators."""
    from kubernetes_server import CannotBuild
    from operator_definitions import define

    try:
        define(api_server)
    except CannotBuild as error:
        pytest.skip(str(error))
