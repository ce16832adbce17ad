"""The gateway finds out from the API server whether an address is that of a project's pod."""

import asyncio

import pytest

from wingbeat.apps.knative import callers
from wingbeat.kubernetes import Unreachable

pytestmark = pytest.mark.kubernetes

ADDRESS = "10.1.2.3"


@pytest.fixture
async def known(cluster, monkeypatch):
    await cluster.create()
    await cluster.runs()
    monkeypatch.setattr(callers, "FRESH_SECONDS", 0)
    return callers.Callers(cluster.own)


async def test_a_call_waits_for_the_kubelets_report_and_an_ended_pod_has_no_address(cluster, known, monkeypatch):
    early = asyncio.create_task(known.is_pod_of(cluster.namespace, ADDRESS))
    await cluster.report("r1-a0-0", podIP=ADDRESS)
    assert await early
    monkeypatch.setattr(callers, "REPORT_SECONDS", 0)
    assert not await known.is_pod_of(cluster.namespace, "10.1.2.4")
    await cluster.ends()

    async def refused():
        return not await known.is_pod_of(cluster.namespace, ADDRESS)

    await cluster.until(refused, "the address is nobody's")


async def test_an_outage_keeps_known_pods_and_admits_no_other(cluster, known, monkeypatch):
    async def down(*_, **__):
        raise Unreachable("down")

    await cluster.report("r1-a0-0", podIP=ADDRESS)
    assert await known.is_pod_of(cluster.namespace, ADDRESS)
    monkeypatch.setattr(cluster.own, "request", down)
    assert await known.is_pod_of(cluster.namespace, ADDRESS)
    with pytest.raises(Unreachable):
        await known.is_pod_of(cluster.namespace, "10.1.2.4")
    monkeypatch.undo()
