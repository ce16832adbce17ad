from __future__ import annotations

import asyncio
import contextlib
import shutil
import sys
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parent))

from dataplane_support import Planes, SharedEnvoy

from wingbeat.apps.local.envoy import EnvoyDataPlane
from wingbeat.apps.local.proxy.plane import ProxyDataPlane

KINDS = [pytest.param(EnvoyDataPlane, id="envoy"), pytest.param(ProxyDataPlane, id="proxy")]
PROXY_IN_GATE = ("test_access", "test_callers", "test_decision", "test_hostile", "test_owner")
"""For the other files, the fallback proxy is tested by the stage `ingress`."""


def pytest_itemcollected(item):
    plane = item.callspec.params.get("planes") if hasattr(item, "callspec") else None
    if plane is ProxyDataPlane and item.path.stem not in PROXY_IN_GATE:
        item.add_marker(pytest.mark.slow)


@contextlib.contextmanager
def _place(kind, folder, make=Planes):
    short = Path(tempfile.mkdtemp(prefix="wb-", dir="/tmp"))
    yield make(kind, folder / "plane", short)
    shutil.rmtree(short, ignore_errors=True)


@pytest.fixture(scope="module")
def shared_envoy(tmp_path_factory):
    with _place(EnvoyDataPlane, tmp_path_factory.mktemp("envoy"), SharedEnvoy) as found:
        yield found
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            runner.run(found.close())


@pytest.fixture(params=KINDS)
async def planes(request, tmp_path, shared_envoy, starts_processes) -> AsyncIterator[Planes]:
    """Makes data planes of either kind, and ends what they leave. With `real_start`, none runs at first."""
    if request.param is EnvoyDataPlane and not request.node.get_closest_marker("real_start"):
        yield shared_envoy
        await shared_envoy.end_test()
    else:
        with _place(request.param, tmp_path) as found:
            yield found
            await found.close()
