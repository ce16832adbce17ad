"""Garbage collection over the API."""

from __future__ import annotations

import asyncio
import datetime as dt
import json
from typing import TYPE_CHECKING

import pytest
from benchmarks.cluster import finished

from wingbeat.engine import Collector, utc_now
from wingbeat.kubernetes import Client
from wingbeat.kubernetes.watching import list_pages
from wingbeat.resources import ActionPhase
from wingbeat.stores.kubernetes import TASKACTIONS

from .world import World

if TYPE_CHECKING:
    from kubernetes_server import ApiServer

pytestmark = [pytest.mark.kubernetes, pytest.mark.slow, pytest.mark.timeout(600)]

COUNT = 10_000


async def left(client: Client, namespace: str) -> list[str]:
    pages = list_pages(client, TASKACTIONS.path(namespace))
    return [json.loads(bytes(each))["metadata"]["name"] async for page in pages for each in page.items]


async def test_ten_thousand_finished_actions_go_and_new_ones_run_meanwhile_r15_1(
    cluster: World, api_server: ApiServer
) -> None:
    await cluster.stop()
    old = finished(cluster.namespace, COUNT, utc_now() - dt.timedelta(hours=2))
    await asyncio.to_thread(api_server.put, f"{TASKACTIONS.group}/{TASKACTIONS.plural}", old)
    assert len(await left(cluster.client, cluster.namespace)) == COUNT
    cluster.new_engine()
    await cluster.start()
    collector = Collector(cluster.store, cluster.controller.informer, ttl=dt.timedelta(hours=1), clock=utc_now)
    sweep = asyncio.create_task(collector.sweep())
    await cluster.create()
    await cluster.runs()
    await cluster.phase(ActionPhase.RUNNING)
    assert not sweep.done()
    assert await sweep == COUNT

    async def gone() -> bool:
        return await left(cluster.client, cluster.namespace) == ["r1-a0"]

    async with asyncio.timeout(300):
        while not await gone():
            await asyncio.sleep(0.5)
