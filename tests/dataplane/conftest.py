from __future__ import annotations

import shutil
import sys
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parent))

from dataplane_support import Planes

from wingbeat.apps.local.envoy import EnvoyDataPlane
from wingbeat.apps.local.proxy.plane import ProxyDataPlane

KINDS = [pytest.param(EnvoyDataPlane, id="envoy"), pytest.param(ProxyDataPlane, id="proxy")]
PROXY_IN_GATE = ("test_access", "test_callers", "test_decision", "test_hostile")
"""For the other files, the fallback proxy is tested by the stage `proxy`."""


def pytest_itemcollected(item):
    plane = item.callspec.params.get("planes") if hasattr(item, "callspec") else None
    if plane is ProxyDataPlane and item.path.stem not in PROXY_IN_GATE:
        item.add_marker(pytest.mark.slow)


@pytest.fixture(params=KINDS)
async def planes(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Planes]:
    """Makes data planes of either kind, and ends what they leave."""
    short = Path(tempfile.mkdtemp(prefix="wb-", dir="/tmp"))
    found = Planes(request.param, tmp_path / "plane", short)
    yield found
    await found.close()
    shutil.rmtree(short, ignore_errors=True)
