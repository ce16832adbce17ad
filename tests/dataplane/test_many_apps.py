"""More apps than Envoy may watch endpoint files for, and what a new server adopts of them."""

import asyncio
import json
import random
from collections import Counter
from pathlib import Path
from unittest import mock

import pytest
from dataplane_support import HELLO, answer, route, running, says
from structlog.testing import capture_logs

from wingbeat.apps.backend import AppId
from wingbeat.apps.local.envoy import EnvoyDataPlane

pytestmark = [pytest.mark.parametrize("planes", [EnvoyDataPlane], ids=["envoy"], indirect=True), pytest.mark.real_start]
WATCHES = 2
OTHER_WATCHES = 6
"""Listeners, clusters and four route tables."""
APPS = [AppId(org="org", project="shop", domain="development", name=f"app{number}") for number in range(8)]


@pytest.fixture(autouse=True)
def few_watches(monkeypatch):
    monkeypatch.setattr("wingbeat.apps.local.envoy.cluster_set.watch_limit", lambda: WATCHES)


def inotify_instances(folder):
    pid = json.loads((folder / "process.json").read_text())["pid"]
    return sum(link.resolve().name == "anon_inode:inotify" for link in Path(f"/proc/{pid}/fd").iterdir())


@pytest.mark.parametrize("settings", [{}, {"max_concurrency": 2, "sticky": True}], ids=["plain", "limited"])
async def test_all_apps_wake_move_and_sleep_with_few_inotify_instances(planes, settings):
    routes, demanded = [route(app, **settings) for app in APPS], asyncio.Queue()
    plane = await planes.start(*routes, on_demand=demanded.put_nowait)
    async with running(says("a")) as a, running(says("b")) as b, planes.client() as client:
        ports, serving, choices = {"a": a, "b": b}, {}, random.Random(1)

        async def get(app):
            return (await client.get("/", headers={"host": f"{app.name}-shop-development.localhost"})).text

        for step in range(40):
            app = choices.choice(APPS)
            if app not in serving:
                waiting = asyncio.gather(*(get(app) for _ in range(6)))
                while await demanded.get() != app:
                    pass
                serving[app] = "a"
                await plane.set_endpoints(app, 1, [a])
                assert await waiting == ["a"] * 6
            elif serving.pop(app) == "a":
                serving[app] = "b"
                await plane.set_endpoints(app, 1, [b])
            else:
                await plane.set_endpoints(app, 1, [])
            if step == 20:
                await plane.close(keep=True)
                plane = await planes.start(*routes, on_demand=demanded.put_nowait)
                for each, name in serving.items():
                    await plane.set_endpoints(each, 1, [ports[name]])
            assert {each: await get(each) for each in serving} == serving
        assert len(serving) > WATCHES
    for folder in (planes.folder, *([planes.folder / "limiter"] if settings else [])):
        assert 0 < inotify_instances(folder) <= WATCHES + OTHER_WATCHES


@pytest.mark.parametrize("others", [{}, {"max_concurrency": 1}], ids=["plain others", "limited others"])
async def test_a_concurrency_limit_holds_while_replicas_change_and_the_watches_are_taken(planes, others):
    """It takes the watch of a plain app. Without a watch, it uses one replica."""
    arrived, release, active, peaks = asyncio.Queue(), asyncio.Event(), Counter(), Counter()

    def replica(name):
        async def app(scope, receive, send):
            active[name] += 1
            peaks[name] = max(peaks[name], active[name])
            arrived.put_nowait(name)
            await release.wait()
            active[name] -= 1
            await answer(send, name.encode())

        return running(app)

    if not others:
        planes.configure(workers=1)  # With more, only limited apps share the limiter's watches.
    routes = [route(max_concurrency=1), *(route(app, **others) for app in APPS[:WATCHES])]
    plane = await planes.start(*routes)
    async with running(says("other")) as other, replica("a") as a, replica("b") as b, planes.client() as client:
        for app in APPS[:WATCHES]:
            await plane.set_endpoints(app, 1, [other])
        await plane.set_endpoints(HELLO, 1, [a])
        first = asyncio.create_task(client.get("/"))
        assert await arrived.get() == "a"

        await plane.set_endpoints(HELLO, 1, [b, a])
        await plane.close(keep=True)
        plane = await planes.start(*routes)
        await plane.set_endpoints(HELLO, 1, [b, a])
        later = [asyncio.create_task(client.get("/")) for _ in range(12)]
        while (await plane.load(HELLO, fresh=True)).in_flight < 13:
            await asyncio.sleep(0.01)
        await plane.set_endpoints(HELLO, 1, [a, b])
        release.set()
        served = {(await each).text for each in (first, *later)}
        assert set(peaks.values()) == {1}
        assert served == ({"a"} if others else {"a", "b"})

        await plane.set_endpoints(HELLO, 1, [b])
        assert (await client.get("/")).text == "b"


async def test_the_log_says_once_that_more_apps_run_than_can_be_watched(planes):
    plane = await planes.start(*(route(app) for app in APPS))
    async with running(says("a")) as port:
        with capture_logs() as logged:
            warnings = []
            for app in APPS[:4]:
                await plane.set_endpoints(app, 1, [port])
                warnings.append(sum("fs.inotify.max_user_instances" in each["event"] for each in logged))
    assert warnings == [0, 0, 1, 1]


async def test_the_first_load_after_a_restart_has_the_counts_of_the_adopted_envoy(planes):
    async with running(says("a")) as port, planes.client() as client:
        plane = await planes.serve(port)
        for _ in range(3):
            await client.get("/")
        await plane.close(keep=True)
        with mock.patch("wingbeat.apps.local.envoy.meter.Meter.run", asyncio.Event().wait):
            plane = await planes.start(route())
            assert (await plane.load(HELLO)).requests == 3
