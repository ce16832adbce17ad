"""The responses that Envoy's data plane counts for each revision, and what it polls."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import time

import grpc
import httpx
import pytest
import websockets
from dataplane_support import HELLO, HELLO_HOST, Planes, mirror, route, running

from wingbeat.apps.backend import AppId, Share
from wingbeat.apps.local.envoy import EnvoyDataPlane, meter, responses

pytestmark = [pytest.mark.parametrize("planes", [EnvoyDataPlane], ids=["envoy"], indirect=True), pytest.mark.real_start]


async def start(planes: Planes, port: int = 0, **more):
    plane = await planes.start(route(**more))
    plane.recorder.track(HELLO)
    await plane.set_endpoints(HELLO, 1, [port] if port else [])
    return plane


async def counted(plane, total: int):
    """The statistics by revision, once Envoy has flushed this many requests."""
    async with asyncio.timeout(60):
        while True:
            await plane._responses.read()
            found = {each.revision: each for each in plane.recorder.statistics(HELLO).revisions}
            if sum(sum(each.responses.values()) for each in found.values()) >= total:
                return found
            await asyncio.sleep(0.05)


async def test_each_revision_has_its_statuses_including_those_of_the_ingress(planes):
    shares = (Share(revision=2, tag="new"),)
    async with running(mirror) as old, running(mirror) as new, planes.client() as client:
        plane = await start(planes, old, shares=shares)
        await plane.set_endpoints(HELLO, 2, [new])
        await client.get("/", headers={"host": "other"})
        for status in (200, 200, 404):
            await client.get(f"/?status={status}")
        await client.get("/?status=500", headers={"host": f"new-{HELLO_HOST}"})
        await plane.set_routes([route(requires_auth=True, keys={"secret": "ada"})])
        assert (await client.get("/")).status_code == 401
        await plane.set_routes([route(stopped=True)])
        assert (
            await client.get(f"{planes.internal}/_app/shop/development/hello/", headers={"host": "localhost"})
        ).status_code == 503
        found = await counted(plane, 6)
    assert found[1].responses == {"200": 2, "401": 1, "404": 1, "503": 1}
    assert found[2].responses == {"500": 1}


@pytest.mark.parametrize("limit", [0, 2], ids=["direct", "limiter"])
async def test_a_held_request_counts_once_however_it_ends(planes, limit):
    async def held():
        while not (await plane.load(HELLO)).held:
            await asyncio.sleep(0.01)

    async with running(mirror) as port, planes.client() as client:
        plane = await start(planes, max_concurrency=limit)
        refused = asyncio.create_task(client.get("/"))
        await held()
        plane.refuse(HELLO, "it failed to start")
        assert (await refused).status_code == 503
        abandoned = asyncio.create_task(client.get("/"))
        await held()
        abandoned.cancel()
        while (await plane.load(HELLO)).held:
            await asyncio.sleep(0.01)
        served = asyncio.create_task(client.get("/"))
        await held()
        await plane.set_endpoints(HELLO, 1, [port])
        assert (await served).status_code == 200
        assert (await counted(plane, 3))[1].responses == {"200": 1, "499": 1, "503": 1}


async def test_requests_count_for_the_revision_that_stands_in_for_a_failed_canary(planes):
    async with running(mirror) as port, planes.client() as client:
        plane = await start(planes, port, shares=(Share(revision=2, percent=50),))
        await plane.set_endpoints(HELLO, 2, [port])
        await asyncio.sleep(1.01 - time.time() % 1)  # The log has whole seconds.
        for _ in range(30):
            await client.get("/")
        assert {number: each.responses for number, each in (await counted(plane, 30)).items()} == {1: {"200": 30}}


async def test_the_latency_of_a_stream_or_a_websocket_ends_with_its_headers(planes):
    finish = asyncio.Event()

    async def app(scope, receive, send):
        await receive()
        if scope["type"] == "websocket":
            await send({"type": "websocket.accept"})
            await receive()
            return
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": b"first", "more_body": True})
        await finish.wait()
        await send({"type": "http.response.body"})

    async with running(app) as port, planes.client() as client:
        plane, began = await start(planes, port), time.monotonic()
        async with websockets.connect(f"{planes.path.replace('http', 'ws')}/"), client.stream("GET", "/") as stream:
            opening = time.monotonic() - began
            await asyncio.sleep(2 * opening + 0.1)
            finish.set()
            await stream.aread()
        found = (await counted(plane, 2))[1]
    assert found.responses == {"101": 1, "200": 1}
    assert found.latency_ms.p99 < (2 * opening + 0.1) * 1000


async def test_a_failed_grpc_call_is_not_a_success(planes):
    async def fail(request, context):
        await context.abort(grpc.StatusCode.INTERNAL, "no")

    server = grpc.aio.server()
    handlers = {"Fail": grpc.unary_unary_rpc_method_handler(fail)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("S", handlers)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        plane, options = await start(planes, port, h2c=True), [("grpc.default_authority", HELLO_HOST)]
        async with grpc.aio.insecure_channel(f"127.0.0.1:{planes.ingress.port}", options) as channel:
            with pytest.raises(grpc.RpcError):
                await channel.unary_unary("/S/Fail")(b"")
        assert (await counted(plane, 1))[1].responses == {"500": 1}
    finally:
        await server.stop(0)


async def test_counts_survive_rotation_and_restarts_of_envoy_and_of_the_server(planes, monkeypatch):
    async def request(status):
        while True:
            try:
                return await client.get(f"/?status={status}")
            except httpx.TransportError:
                await asyncio.sleep(0.05)

    monkeypatch.setattr(responses, "READ_SECONDS", 3600)
    monkeypatch.setattr(responses, "MAX_BYTES", 0)
    async with running(mirror) as port, planes.client() as client:
        plane = await start(planes, port)
        for total in (1, 2, 3):
            await request(200)
            await counted(plane, total)
            await plane._responses.rotate()
        os.kill(json.loads((planes.folder / "process.json").read_text())["pid"], signal.SIGKILL)
        await request(201)
        await counted(plane, 4)
        await plane.close(keep=True)
        await request(202)
        plane = await start(planes, port)
        await request(203)
        await counted(plane, 6)
        monkeypatch.setattr(plane._responses, "save", lambda: None)  # As if the server were killed.
        await plane.close(keep=True)
        plane = await start(planes, port)
        assert (await counted(plane, 6))[1].responses == {"200": 3, "201": 1, "202": 1, "203": 1}


async def test_only_apps_whose_load_is_wanted_are_polled(planes, monkeypatch):
    other = AppId("org", "shop", "development", "other")
    monkeypatch.setattr(meter, "WATCH_SECONDS", 0)
    async with running(mirror) as port, planes.client() as client:
        plane = await planes.start(route(), route(other))
        for app in (HELLO, other):
            await plane.set_endpoints(app, 1, [port])
        await plane._meter.poll()
        while plane._meter._watched:
            await asyncio.sleep(0.05)
        for name in ("hello", "other"):
            await client.get("/", headers={"host": f"{name}-shop-development.localhost"})
        answers, call = [], plane._admin.call

        async def spy(*arguments):
            answers.append(await call(*arguments))
            return answers[-1]

        monkeypatch.setattr(plane._admin, "call", spy)
        await plane._meter.poll()
        assert not [each for each in answers if "upstream_rq" in each]
        monkeypatch.setattr(meter, "WATCH_SECONDS", 60)
        assert (await plane.load(HELLO, fresh=True)).requests == 1
    assert len({line.split(".")[1] for each in answers for line in each.splitlines() if "upstream_rq" in line}) == 1
