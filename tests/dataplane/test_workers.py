"""Limits and metering hold across Envoy's workers."""

from __future__ import annotations

import asyncio
import json
import os
import signal
from typing import Any

import pytest
import websockets
from dataplane_support import HELLO, Planes, answer, mirror, route, running, says

from wingbeat.apps.backend import Timeouts
from wingbeat.apps.local.envoy import EnvoyDataPlane
from wingbeat.apps.local.ports import connections
from wingbeat.machine.system.processes import is_alive

pytestmark = pytest.mark.parametrize("planes", [EnvoyDataPlane], ids=["envoy"], indirect=True)


@pytest.mark.parametrize(("workers", "limit"), [(1, 1), (4, 1), (4, 0)])
async def test_requests_are_limited_and_metered_down_to_zero(planes: Planes, workers: int, limit: int) -> None:
    release, entered = asyncio.Event(), 0

    async def app(scope: Any, receive: Any, send: Any) -> None:
        nonlocal entered
        entered += 1
        await release.wait()
        await answer(send, b"ok")

    planes.configure(workers=workers)
    async with running(app) as port, planes.client() as client:
        plane = await planes.serve(port, max_concurrency=limit)
        info = json.loads(await plane._admin.call("GET", "/server_info"))
        assert info["command_line_options"]["concurrency"] == workers
        requests = asyncio.gather(*(client.get("/") for _ in range(8)))
        while (await plane.load(HELLO)).in_flight != 8 or entered < (limit or 8):
            await asyncio.sleep(0.01)
        assert entered == (limit or 8)
        await plane.set_endpoints(HELLO, 1, [])
        release.set()
        assert [response.text for response in await requests] == ["ok"] * 8
        while (load := await plane.load(HELLO)).in_flight or connections(port):
            await asyncio.sleep(0.01)
        assert load.requests == 8


async def test_a_client_that_gives_up_frees_its_slot_as_the_manual_warns(planes: Planes) -> None:
    entered, release = asyncio.Semaphore(0), asyncio.Event()

    async def app(scope: Any, receive: Any, send: Any) -> None:
        if scope["path"] == "/slow":
            entered.release()
            await release.wait()
        await answer(send, b"ok")

    async with running(app) as port, planes.client() as client:
        await planes.serve(port, max_concurrency=1)
        abandoned = asyncio.create_task(client.get("/slow"))
        await entered.acquire()
        abandoned.cancel()
        assert (await client.get("/")).text == "ok"
        release.set()


async def test_a_limit_does_not_change_what_the_app_sees(planes: Planes) -> None:
    async with running(mirror) as port, planes.client("localhost") as client:
        plane = await planes.serve(port)
        expected = (await client.post(f"{planes.path}/x?a=b", content=b"123")).json()
        for limit in (1, 0):
            await plane.set_routes([route(max_concurrency=limit)])
            assert (await client.post(f"{planes.path}/x?a=b", content=b"123")).json() == expected


async def test_a_limited_app_is_sticky_from_the_first_request(planes: Planes) -> None:
    async with running(says("one")) as one, running(says("two")) as two, planes.client() as client:
        plane = await planes.start(route(max_concurrency=1, sticky=True))
        await plane.set_endpoints(HELLO, 1, [one, two])
        for _ in range(8):
            client.cookies.clear()
            assert len({(await client.get("/")).text for _ in range(4)}) == 1


async def test_a_limited_app_has_websockets_and_a_first_byte_timeout(planes: Planes) -> None:
    async def app(scope: Any, receive: Any, send: Any) -> None:
        await receive()
        if scope["type"] == "websocket":
            await send({"type": "websocket.accept"})
            await send({"type": "websocket.send", "text": "hello"})
        await receive()

    async with running(app) as port, planes.client() as client:
        plane = await planes.serve(port, max_concurrency=1)
        async with websockets.connect(planes.path.replace("http", "ws")) as socket:
            assert await socket.recv() == "hello"
        await plane.set_routes([route(max_concurrency=1, timeouts=Timeouts(first_byte=0.1))])
        assert (await client.get("/")).status_code == 504


@pytest.mark.parametrize("workers", [1, 2])
@pytest.mark.real_start
async def test_the_limiter_is_adopted_restarted_and_ended(planes: Planes, workers: int) -> None:
    def limiter() -> tuple[int, int]:
        state = json.loads((planes.folder / "limiter" / "process.json").read_text())
        return state["pid"], state["start"]

    async with running(says("ok")) as port, planes.client() as client:
        client.headers["connection"] = "close"
        await (await planes.serve(port, max_concurrency=1)).close(keep=True)
        first = limiter()
        assert (await client.get("/")).text == "ok"
        plane = await planes.serve(port, max_concurrency=1)
        assert limiter() == first
        os.kill(first[0], signal.SIGKILL)
        while (await client.get("/")).text != "ok" or (second := limiter()) == first:
            await asyncio.sleep(0.01)
        await plane.close(keep=True)
        planes.configure(workers=workers)
        plane = await planes.serve(port, max_concurrency=1)
        assert (await client.get("/")).text == "ok"
        await plane.close(keep=False)
        assert not is_alive(*second)
