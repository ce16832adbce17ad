"""The internal listener admits a sandboxed caller only to the apps of its project."""

from __future__ import annotations

from ipaddress import ip_address, ip_network

import httpx
import msgspec
import pytest
from dataplane_support import HELLO, HELLO_PATH, Planes, mirror, route, running

from wingbeat.apps.local.callers import caller_address

HOST = "hello-shop-development.flyte.svc.cluster.local"
WAYS = [(HOST, "/"), ("127.0.0.1", f"{HELLO_PATH}/"), ("127.0.0.1", HELLO_PATH)]


async def ask(planes: Planes, source: str, host: str, path: str, **headers: str) -> httpx.Response:
    async with httpx.AsyncClient(transport=httpx.AsyncHTTPTransport(local_address=source)) as client:
        return await client.get(planes.internal + path, headers={"host": host, **headers})


def test_addresses_are_stable_and_in_their_range() -> None:
    assert caller_address("shop") == "127.244.88.238"
    for number in range(3000):
        address = ip_address(caller_address(f"project-{number}"))
        assert address in ip_network("127.128.0.0/9") and address.packed[3] not in (0, 255)


@pytest.mark.parametrize("logins", [True, False])
async def test_a_caller_reaches_only_its_own_project(planes: Planes, logins: bool) -> None:
    planes.configure(auth_socket=str(planes.sockets / "auth.sock") if logins else "")
    strangers = (caller_address("bank"), "127.128.0.0", "127.199.1.1", "127.255.255.254")
    async with running(mirror) as port:
        await planes.serve(port, requires_auth=True, sticky=True)
        for host, path in WAYS:
            for source in (caller_address("shop"), "127.0.0.1", "127.127.255.254", "127.13.0.1"):
                response = await ask(planes, source, host, path)
                assert response.status_code == 200, (source, host, path)
                assert "x-wingbeat-caller" not in response.json()["headers"]
            for source in strangers:
                assert (await ask(planes, source, host, path)).status_code == 403


async def test_a_refused_caller_cannot_name_another_source_and_wakes_nothing(planes: Planes) -> None:
    planes.configure(auth_socket=str(planes.sockets / "auth.sock"))
    woken, stopped = [], msgspec.structs.replace(HELLO, name="off")
    await planes.start(route(), route(stopped, stopped=True), on_demand=woken.append)
    own = caller_address("shop")
    claims = [{}, {"x-wingbeat-caller": own}, {"x-forwarded-for": own}, {"connection": "x-wingbeat-caller"}]
    claims += [
        {"accept": "text/event-stream"},
        {"accept": "text/html"},
        {"connection": "upgrade", "upgrade": "websocket"},
    ]
    for host, path in (*WAYS, (HOST.replace("hello", "off"), "/")):
        for headers in claims:
            response = await ask(planes, caller_address("bank"), host, path, **headers)
            assert response.status_code == 403, (host, path, headers)
            assert "belongs to another project" in response.text
    assert not woken
