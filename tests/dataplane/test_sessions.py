"""A sticky session stays with its replica, with and without the limiter in between."""

from __future__ import annotations

import asyncio
import base64
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import httpx
import pytest
from dataplane_support import HELLO, HELLO_HOST, HELLO_PATH, Planes, mirror, route, running, says

from wingbeat.apps.backend import AppId, Share
from wingbeat.apps.local.certificates import keep_self_signed
from wingbeat.apps.local.dataplane import STICKY_COOKIE, DataPlane, NodeAccess, NodeAddress
from wingbeat.apps.local.envoy import EnvoyDataPlane
from wingbeat.slurm.node.tunnel import tls_context

pytestmark = pytest.mark.parametrize("planes", [EnvoyDataPlane], ids=["envoy"], indirect=True)
LIMITS = pytest.mark.parametrize("limit", [0, 2], ids=["direct", "limiter"])
HALF = (Share(revision=2, percent=50),)
RELOAD = {"accept": "text/html,*/*", "cache-control": "max-age=0"}


class Visitor:
    """Keeps its session cookie, as a browser does."""

    def __init__(self, client: httpx.AsyncClient, cookie: str = "") -> None:
        self._client, self.cookie = client, cookie

    async def get(self, **headers: str) -> str:
        response = await self._client.send(
            httpx.Request("GET", self._client.base_url, headers={"host": HELLO_HOST, "cookie": self.cookie, **headers})
        )
        assert response.status_code == 200, response.text
        if cookies := response.headers.get_list("set-cookie"):
            [cookie] = cookies
            self.cookie = cookie.partition(";")[0]
        return response.text


@pytest.fixture
async def client(planes: Planes) -> AsyncIterator[httpx.AsyncClient]:
    async with planes.client() as client:
        yield client


@pytest.fixture
async def ports() -> AsyncIterator[dict[str, int]]:
    """Replicas that respond with their names."""
    async with contextlib.AsyncExitStack() as stack:
        yield {name: await stack.enter_async_context(running(says(name))) for name in "abc"}


async def visit(visitors: list[Visitor]) -> list[str]:
    return [await visitor.get() for visitor in visitors]


async def on_each(client: httpx.AsyncClient, names: str) -> list[Visitor]:
    """One visitor on each of these replicas."""
    found: dict[str, Visitor] = {}
    while found.keys() != set(names):
        visitor = Visitor(client)
        found[await visitor.get()] = visitor
    return [found[name] for name in names]


async def held(plane: DataPlane, count: int) -> None:
    while (await plane.load(HELLO)).held < count:
        await asyncio.sleep(0.01)


@LIMITS
async def test_visitors_stay_while_other_replicas_come_and_go(planes, client, ports, limit) -> None:
    a, b, c = ports.values()
    plane = await planes.serve(a, sticky=True, max_concurrency=limit)
    visitors = [Visitor(client) for _ in range(20)]
    for endpoints in ([a], [a, b, c], [c, a]):
        await plane.set_endpoints(HELLO, 1, endpoints)
        assert await visit(visitors) == ["a"] * 20
    await plane.set_endpoints(HELLO, 1, [b, c])
    moved = await visit(visitors)
    await plane.set_endpoints(HELLO, 1, [a, b, c])
    assert "a" not in moved and await visit(visitors) == moved


@LIMITS
@pytest.mark.parametrize("shares", [(), HALF], ids=["one-revision", "split"])
async def test_the_request_that_wakes_an_app_begins_a_session(planes, client, ports, limit, shares) -> None:
    a, b, c = ports.values()
    plane = await planes.start(route(sticky=True, max_concurrency=limit, shares=shares))
    visitors = [Visitor(client) for _ in range(20)]
    waking = asyncio.gather(*(visitor.get() for visitor in visitors))
    await held(plane, limit or 20)  # The others are queued in Envoy.
    await plane.set_endpoints(HELLO, 1, [a, b])
    first = await waking
    await plane.set_endpoints(HELLO, 2, [c])
    assert await visit(visitors) == first


@LIMITS
async def test_visitors_stay_while_a_split_changes_and_leave_a_revision_without_traffic(
    planes, client, ports, limit
) -> None:
    def split(*shares: Share) -> list[Any]:
        return [route(sticky=True, max_concurrency=limit, shares=shares)]

    plane = await planes.start(*split(*HALF))
    await plane.set_endpoints(HELLO, 1, [ports["a"], ports["b"]])
    await plane.set_endpoints(HELLO, 2, [ports["c"]])
    visitors = await on_each(client, "abc")
    for percent in (1, 99):
        await plane.set_routes(split(Share(revision=2, percent=percent)))
        assert await visit(visitors * 5) == list("abc") * 5
    await plane.set_routes(split(Share(revision=2, tag="preview")))
    assert await visit(visitors) in (list("aba"), list("abb"))


@pytest.mark.real_start
async def test_visitors_of_a_split_stay_through_a_restart_of_the_server(planes, client, ports) -> None:
    split = route(sticky=True, shares=HALF)
    plane = await planes.start(split)
    await plane.set_endpoints(HELLO, 1, [ports["a"], ports["b"]])
    await plane.set_endpoints(HELLO, 2, [ports["c"]])
    visitors = await on_each(client, "abc") * 8
    await plane.close(keep=True)
    assert await visit(visitors) == list("abc") * 8
    plane = await planes.start(split)
    assert await visit(visitors) == list("abc") * 8
    await plane.set_endpoints(HELLO, 1, [ports["a"], ports["b"]])
    assert await visit(visitors) == list("abc") * 8


@pytest.mark.real_start
async def test_a_new_server_keeps_draining_sessions_until_it_is_told_otherwise(planes, client, ports) -> None:
    plane = await planes.serve(ports["a"], sticky=True)
    visitor, new = Visitor(client), route(revision=2, sticky=True)
    await visitor.get()
    await plane.set_draining(HELLO, {1: [ports["a"]]})
    await plane.set_endpoints(HELLO, 2, [ports["b"]])
    await plane.set_routes([new])
    await plane.set_endpoints(HELLO, 1, [])
    await plane.close(keep=True)
    plane = await planes.start(new)
    assert await visit([visitor, Visitor(client)]) == ["a", "b"]
    await plane.set_draining(HELLO, {})
    assert await visitor.get() == "b"


@LIMITS
async def test_visitors_stay_with_replicas_on_nodes(planes, client, limit, tmp_path) -> None:
    tls = tls_context(keep_self_signed(tmp_path / "nodes.pem", "apps"), server=True)
    listener = NodeAddress("127.0.0.1", planes.ingress.internal_port)
    planes.configure(nodes=NodeAccess(listener=listener, certificate=str(tmp_path / "nodes.pem")))
    async with contextlib.AsyncExitStack() as stack:

        async def node(name: str) -> NodeAddress:
            async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                await reader.readuntil(b"\r\n\r\n")
                writer.write(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 1\r\n\r\n" + name.encode())
                writer.close()

            server = await stack.enter_async_context(await asyncio.start_server(respond, "127.0.0.1", 0, ssl=tls))
            return NodeAddress(*server.sockets[0].getsockname())

        a, b, c = [await node(name) for name in "abc"]
        plane = await planes.start(route(sticky=True, max_concurrency=limit, shares=HALF))
        await plane.set_endpoints(HELLO, 1, [a, b])
        await plane.set_endpoints(HELLO, 2, [c])
        visitors = await on_each(client, "abc")
        await plane.set_draining(HELLO, {1: [a]})
        await plane.set_endpoints(HELLO, 1, [b])
        assert await visit(visitors * 8) == list("abc") * 8


@LIMITS
async def test_a_draining_replica_gets_its_own_visitors_and_no_others(planes, client, ports, limit) -> None:
    a, b, c = ports.values()
    plane = await planes.start(route(sticky=True, max_concurrency=limit))
    await plane.set_endpoints(HELLO, 1, [a, b, c])
    visitors = await on_each(client, "abc")
    await plane.set_draining(HELLO, {1: [a, b]})
    await plane.set_endpoints(HELLO, 1, [c])
    assert await visit(visitors) == list("abc")
    assert await visit([Visitor(client) for _ in range(20)]) == ["c"] * 20
    await plane.set_draining(HELLO, {1: [b]})
    assert await visit(visitors) == list("cbc")


@pytest.mark.parametrize(("old_limit", "new_limit"), [(0, 0), (2, 2), (0, 2), (2, 0)])
async def test_a_rollout_moves_a_visitor_only_at_a_reload_or_when_the_replica_is_gone(
    planes, client, ports, old_limit, new_limit
) -> None:
    async with running(says("old")) as old:
        plane = await planes.serve(old, sticky=True, max_concurrency=old_limit)
        stays, reloads = Visitor(client), Visitor(client)
        await visit([stays, reloads])
        await plane.set_draining(HELLO, {1: [old]})
        await plane.set_endpoints(HELLO, 2, [ports["a"]])
        await plane.set_routes([route(revision=2, sticky=True, max_concurrency=new_limit)])
        await plane.set_endpoints(HELLO, 1, [])
        assert await visit([stays, reloads, Visitor(client)]) == ["old", "old", "a"]
        assert await stays.get(**{"cache-control": "no-cache"}) == "old"
        assert [await reloads.get(**RELOAD), await reloads.get()] == ["a", "a"]
    assert await stays.get() == "a", "the data plane has not been told yet"
    await plane.set_draining(HELLO, {})
    await plane.set_endpoints(HELLO, 2, list(ports.values()))
    assert await visit([stays] * 10) == ["a"] * 10


@LIMITS
@pytest.mark.parametrize("successor", [1, 2], ids=["restart", "rollout"])
async def test_a_draining_replica_without_streams_serves_no_new_page(planes, client, ports, limit, successor) -> None:
    plane = await planes.serve(ports["a"], sticky=True, max_concurrency=limit)
    opens, reloads, stays = visitors = [Visitor(client) for _ in range(3)]
    await visit(visitors)
    await plane.set_draining(HELLO, {1: [ports["a"]]})
    await plane.set_endpoints(HELLO, successor, [ports["b"]])
    await plane.set_routes([route(revision=successor, sticky=True, max_concurrency=limit)])
    assert [await opens.get(accept="text/html"), await reloads.get(**RELOAD), await reloads.get()] == list("abb")
    await plane.set_draining(HELLO, {1: [ports["a"]]}, [ports["a"]])
    assert await stays.get(**{"accept": "text/html", "sec-fetch-dest": "iframe"}) == "a"
    assert [await opens.get(accept="text/html"), await opens.get(), await stays.get()] == list("bba")


@LIMITS
async def test_a_cookie_that_names_no_replica_of_the_app_is_no_session(planes, client, ports, limit) -> None:
    other = AppId(org="org", project="shop", domain="development", name="other")
    plane = await planes.start(route(sticky=True, max_concurrency=limit), route(other, sticky=True))
    await plane.set_endpoints(HELLO, 1, [ports["a"]])
    await plane.set_endpoints(other, 1, [ports["b"]])
    theirs = (await client.get("/", headers={"host": HELLO_HOST.replace("hello", "other")})).cookies[STICKY_COOKIE]
    own = Visitor(client)
    await own.get()
    address = base64.b64encode(f"127.0.0.1:{ports['c']}".encode()).decode()
    for value in (theirs, address, "0123456789abcdef", '"0123456789abcdef"', "", "%;=", "A" * 4000):
        visitor = Visitor(client, f"{STICKY_COOKIE}={value}")
        assert (await visitor.get(), visitor.cookie) == ("a", own.cookie)


async def test_a_session_is_no_credential(planes, client, ports) -> None:
    plane = await planes.serve(ports["a"], sticky=True)
    assert STICKY_COOKIE in (await client.get("/")).cookies
    await plane.set_draining(HELLO, {1: [ports["a"]]})
    await plane.set_routes([route(revision=2, sticky=True, requires_auth=True, keys={"key": "phone"})])
    assert (await client.get("/")).status_code == 401
    assert (await client.get("/", headers={"authorization": "Bearer key"})).text == "a"


@LIMITS
async def test_the_cookie_belongs_to_the_apps_path_and_is_set_once(planes, limit) -> None:
    async with running(mirror) as port, httpx.AsyncClient() as browser:
        await planes.serve(port, sticky=True, max_concurrency=limit)
        first = await browser.get(f"{planes.path}/deep/page", params={"set-cookie": "own=1"})
        own, session = first.headers.get_list("set-cookie")
        assert (own, session.split("; ")[1:]) == ("own=1", [f"Path={HELLO_PATH}", "HttpOnly"])
        assert not [name for name in first.json()["headers"] if name.startswith("x-wingbeat")]
        assert "set-cookie" not in (await browser.get(planes.path)).headers


@LIMITS
async def test_a_client_cannot_turn_sessions_on(planes, client, ports, limit) -> None:
    plane = await planes.start(route(max_concurrency=limit))
    waking = asyncio.create_task(client.get("/", headers={"x-wingbeat-sticky": "1"}))
    await held(plane, 1)
    await plane.set_endpoints(HELLO, 1, [ports["a"]])
    assert ((await waking).text, dict(client.cookies)) == ("a", {})
