"""CORS preflights to a protected app. The cases also run against the cluster's gateway."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import httpx
import pytest
from dataplane_support import HELLO, HELLO_HOST, Planes, answer, read, route, running
from test_decision import KEYS, SESSIONS, log_in

from wingbeat.apps.local import forward_auth
from wingbeat.apps.local.envoy import EnvoyDataPlane

pytestmark = pytest.mark.parametrize("planes", [EnvoyDataPlane], ids=["envoy"], indirect=True)
QUESTION = {
    "origin": "https://page.example",
    "access-control-request-method": "PUT",
    "access-control-request-headers": "authorization",
}
POLICY = {"access-control-allow-origin": "https://page.example", "access-control-max-age": "60", "vary": "Origin"}
EXTRAS = {
    "authorization": "Bearer wbk_right-1",
    "x-wingbeat-key": "wbk_ada",
    "cookie": f"a=1; {SESSIONS}",
    "x-flyte-user": "root",
    "x-http-method-override": "DELETE",
    "x_http_method_override": "DELETE",
    "x-wingbeat-preflight": "1",
}


class CarelessApp:
    """Responds to every method with its private page."""

    def __init__(self) -> None:
        self.seen: list[dict[str, Any]] = []

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        await read(receive)
        self.seen.append(scope)
        headers = POLICY | {"set-cookie": "admin=1", "x-private": "1", "content-length": "700000"}
        await answer(send, b"private" * 100_000, 200, [(k.encode(), v.encode()) for k, v in headers.items()])


async def chunks() -> AsyncIterator[bytes]:
    yield b"body"


async def check_preflights(client: httpx.AsyncClient, app: CarelessApp, url: str = "/items") -> None:
    for extras in ({}, EXTRAS):
        response = await client.options(f"{url}?_method=DELETE", headers=QUESTION | extras)
        assert (response.status_code, response.content) == (200, b"")
        assert {k: v for k, v in response.headers.items() if k not in ("date", "transfer-encoding")} == POLICY
        seen = app.seen.pop()
        headers = {name.decode(): value.decode() for name, value in seen["headers"]}
        assert (seen["method"], seen["path"], seen["query_string"]) == ("OPTIONS", "/items", b"")
        assert QUESTION.items() <= headers.items() and not EXTRAS.keys() & headers.keys()
    others: list[dict[str, Any]] = [
        {"method": "GET"},
        {"method": "GET", "headers": QUESTION | {"x-wingbeat-preflight": "1"}},
        {"headers": {"origin": QUESTION["origin"], "x-wingbeat-preflight": "1"}},
        {"headers": {"access-control-request-method": "PUT"}},
        {"content": b"body"},
        {"content": chunks()},
    ]
    if response.http_version == "HTTP/1.1":
        others.append({"headers": QUESTION | {"upgrade": "websocket", "connection": "upgrade"}})
    for other in others:
        response = await client.request(**{"method": "OPTIONS", "url": url, "headers": QUESTION} | other)
        assert (response.status_code, app.seen) == (401, []), other
    ordinary = await client.options(url, headers={"authorization": "Bearer wbk_right-1"})
    assert (ordinary.headers["x-private"], len(ordinary.content)) == ("1", 700_000)
    app.seen.clear()


@pytest.mark.parametrize("logins", [False, True], ids=["keys", "logins"])
async def test_a_preflight_gets_the_apps_policy_and_opens_nothing_else(planes: Planes, logins: bool) -> None:
    socket = Path(planes.sockets, forward_auth.SOCKET)
    planes.configure(auth_socket=str(socket) if logins else "")
    async with running(app := CarelessApp()) as port, forward_auth.listening(socket, log_in):
        await planes.serve(port, requires_auth=True, keys=KEYS, preflights=True, act_as_caller=True, sticky=True)
        for http2, host, url in ((False, HELLO_HOST, "/items"), (True, "localhost", f"{planes.path}/items")):
            options = {"base_url": planes.public, "headers": {"host": host}, "http1": not http2, "http2": http2}
            async with httpx.AsyncClient(**options, timeout=30) as client:
                await check_preflights(client, app, url)


async def test_a_preflight_wakes_the_app_unless_it_refuses_preflights(planes: Planes) -> None:
    demand = asyncio.Event()
    async with running(CarelessApp()) as port, planes.client() as client:
        plane = await planes.start(route(requires_auth=True), on_demand=lambda app: demand.set())
        assert (await client.options("/", headers=QUESTION)).status_code == 401 and not demand.is_set()
        await plane.set_routes([route(requires_auth=True, preflights=True)])
        waking = asyncio.create_task(client.options("/", headers=QUESTION))
        await demand.wait()
        await plane.set_endpoints(HELLO, 1, [port])
        assert ((await waking).status_code, (await waking).content) == (200, b"")


async def test_a_preflight_to_an_open_app_is_an_ordinary_request(planes: Planes) -> None:
    async with running(app := CarelessApp()) as port, planes.client("localhost") as client:
        await planes.serve(port, preflights=True)
        assert (await client.options(f"{planes.path}/?a=b", headers=QUESTION)).headers["x-private"] == "1"
    assert app.seen[0]["query_string"] == b"a=b"
