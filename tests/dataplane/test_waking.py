from __future__ import annotations

import asyncio

import httpx
import pytest
from dataplane_support import HELLO, Planes, route, running, says, small_server

from wingbeat.apps.backend import AppId, Timeouts


async def test_many_requests_for_a_sleeping_app_wake_it_once_and_are_answered(planes: Planes) -> None:
    demand: list[AppId] = []
    plane = await planes.start(route(), on_demand=demand.append)
    async with running(says("awake")) as port, httpx.AsyncClient(timeout=30) as client:
        url = f"{planes.public}/_app/shop/development/hello/"
        asked = [asyncio.create_task(client.post(url, content=b"x" * 100_000)) for _ in range(20)]
        while (await plane.load(HELLO)).held < 20:
            await asyncio.sleep(0.01)
        await plane.set_endpoints(HELLO, 1, [port])
        assert [(await one).text for one in asked] == ["awake"] * 20
    assert demand == [HELLO]


@pytest.mark.real_start
async def test_a_running_app_is_reached_without_the_server(planes: Planes) -> None:
    first = await planes.start(route())
    async with running(says("here")) as port, httpx.AsyncClient() as client:
        await first.set_endpoints(HELLO, 1, [port])
        await first.close(keep=True)
        host = {"host": "hello-shop-development.localhost"}
        assert (await client.get(planes.public, headers=host)).text == "here"
        await planes.start()
        assert (await client.get(planes.public, headers=host)).text == "here"


async def test_whoever_waits_in_vain_is_told_why(planes: Planes) -> None:
    plane = await planes.start(route(timeouts=Timeouts(request=5.0)))
    async with planes.client() as client:
        asked = asyncio.create_task(client.get("/"))
        while not (await plane.load(HELLO)).held:
            await asyncio.sleep(0.01)
        plane.refuse(HELLO, "It has no memory left: größer bitte")
        found = await asked
        assert (found.status_code, found.text) == (503, "It has no memory left: größer bitte\n")
        assert found.headers["retry-after"] == "5"
        late = await client.get("/")
        assert (late.status_code, "did not start in time" in late.text) == (503, True)


async def test_no_more_requests_wait_than_there_is_room_for(planes: Planes) -> None:
    plane = await planes.start(route(), max_held=10)
    async with running(says("awake")) as port, planes.client() as client:
        asked = [asyncio.create_task(client.get("/")) for _ in range(15)]
        done, waiting = set(), set(asked)
        while len(done) < 5:
            done, waiting = await asyncio.wait(asked, return_when=asyncio.FIRST_COMPLETED, timeout=0.01)
        assert {task.result().status_code for task in done} == {503}
        await plane.set_endpoints(HELLO, 1, [port])
        assert [(await task).text for task in waiting] == ["awake"] * 10


async def test_a_client_that_gives_up_waits_no_longer(planes: Planes) -> None:
    plane = await planes.start(route())
    async with planes.client() as client:
        asked = asyncio.create_task(client.get("/"))
        while not (await plane.load(HELLO)).held:
            await asyncio.sleep(0.01)
        asked.cancel()
        while (await plane.load(HELLO)).held:
            await asyncio.sleep(0.01)


async def test_many_apps_are_woken_at_once(planes: Planes) -> None:
    apps = [AppId(org="org", project="shop", domain="development", name=f"app-{number}") for number in range(100)]
    woken: list[AppId] = []
    plane = await planes.start(*(route(app) for app in apps), on_demand=woken.append)
    async with small_server(b"ok") as port, httpx.AsyncClient(timeout=60) as client:
        asked = [client.get(f"{planes.public}/_app/shop/development/{app.name}") for app in apps]
        answers = asyncio.gather(*asked)
        while len(woken) < len(apps):
            await asyncio.sleep(0.01)
        await asyncio.gather(*(plane.set_endpoints(app, 1, [port]) for app in apps))
        assert {answer.text for answer in await answers} == {"ok"}
    assert sorted(woken) == sorted(apps)


async def test_whoever_waits_is_answered_by_the_new_revision(planes: Planes) -> None:
    plane = await planes.start(route())
    async with running(says("new")) as port, planes.client() as client:
        asked = asyncio.create_task(client.get("/"))
        while not (await plane.load(HELLO)).held:
            await asyncio.sleep(0.01)
        await plane.set_routes([route(revision=2)])
        await plane.set_endpoints(HELLO, 2, [port])
        assert (await asked).text == "new"
