"""Sticky sessions while replicas drain, with real replicas behind Envoy."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import httpx
import pytest
import websockets
from local_support import House, revision

from wingbeat.apps.backend import Revision, Scale, Timeouts
from wingbeat.apps.local.sessions import PAGE_SECONDS, QUIET_SECONDS, STREAM_SECONDS, StreamWatch

HOST = "hello-shop-development.localhost"
APP = """
import os, uvicorn
name = f"{os.environ['SAYS']} {os.getpid()}"
async def app(scope, receive, send):
    if scope["type"] == "websocket":
        await send({"type": "websocket.accept"})
        await send({"type": "websocket.send", "text": name})
        while (await receive())["type"] != "websocket.disconnect":
            pass
    else:
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": name.encode()})
uvicorn.run(app, port=int(os.environ["PORT"]), lifespan="off", access_log=False, timeout_keep_alive=3600)
"""


@pytest.fixture
def short_grace(monkeypatch):
    monkeypatch.setattr("wingbeat.apps.local.sessions.PAGE_SECONDS", 1.0)


def sticky(number: int, **fields: Any) -> Revision:
    fields.setdefault("scale", Scale(minimum=1))
    return revision(number, APP, env={"SAYS": f"r{number}"}, sticky=True, **fields)


class Page:
    """A visitor with its own cookies."""

    def __init__(self, port: int) -> None:
        self._port, self._cookie = port, ""

    async def get(self, **headers: str) -> str:
        headers |= {"host": HOST, **self._cookies()}
        async with httpx.AsyncClient(verify=False, timeout=60) as client:
            response = await client.get(f"http://127.0.0.1:{self._port}/", headers=headers)
        assert response.status_code == 200, response.text
        self._cookie = response.headers.get("set-cookie", self._cookie).partition(";")[0]
        return response.text

    @contextlib.asynccontextmanager
    async def socket(self) -> AsyncIterator[str]:
        where = {"host": "127.0.0.1", "port": self._port, "proxy": None}
        async with websockets.connect(f"ws://{HOST}/", additional_headers=self._cookies(), **where) as socket:
            yield str(await socket.recv())

    async def polls_until_it_leaves(self, replica: str, **headers: str) -> str:
        async with asyncio.timeout(60):
            while (found := await self.get(**headers)) == replica:
                await asyncio.sleep(0.05)
        return found

    def _cookies(self) -> dict[str, str]:
        return {"cookie": self._cookie} if self._cookie else {}


@pytest.mark.usefixtures("short_grace")
@pytest.mark.parametrize("limit", [0, 4])
async def test_a_page_keeps_its_replica_through_a_rollout_until_its_websocket_closes(house: House, limit: int) -> None:
    port, scale = house.with_envoy(), Scale(minimum=1, limit=limit)
    async with house.open() as backend:
        await backend.apply(sticky(1, scale=scale))
        await house.ready()
        page = Page(port)
        old = await page.get()
        async with page.socket() as connected_to:
            assert connected_to == old
            await backend.apply(sticky(2, scale=scale))
            await house.seen(lambda seen: "draining" in [replica.state for replica in seen.replicas])
            await asyncio.sleep(QUIET_SECONDS + 1.5)  # Without a stream, the session would end in this time.
            assert await page.get() == old
            assert (await Page(port).get()).startswith("r2")
        assert (await page.polls_until_it_leaves(old)).startswith("r2")
        await house.seen(lambda seen: len(seen.replicas) == 1)


async def test_the_last_page_of_a_draining_replica_can_open_its_websocket_there(house: House) -> None:
    port = house.with_envoy()
    async with house.open() as backend:
        await backend.apply(sticky(1))
        await house.ready()
        page, later = Page(port), Page(port)
        old = await page.get()
        await later.get()
        async with page.socket():
            await backend.apply(sticky(2))
            await house.seen(lambda seen: "draining" in [replica.state for replica in seen.replicas])
            await asyncio.sleep(QUIET_SECONDS + 1.5)
            assert await page.get(accept="text/html") == old
        assert (await later.polls_until_it_leaves(old, accept="text/html")).startswith("r2")
        async with page.socket() as connected_to:
            assert connected_to == old


async def test_a_page_keeps_its_replica_through_a_scale_down_and_loses_it_when_the_app_stops(house: House) -> None:
    port = house.with_envoy()
    async with house.open() as backend, contextlib.AsyncExitStack() as sockets:
        made = sticky(1, scale=Scale(minimum=2, maximum=2))
        await backend.apply(made)
        await house.ready()
        pages: dict[str, Page] = {}
        while len(pages) < 2:
            page = Page(port)
            pages[await page.get()] = page
        assert [await sockets.enter_async_context(page.socket()) for page in pages.values()] == list(pages)
        await backend.apply(sticky(1, scale=Scale(minimum=1, maximum=1)))
        await house.seen(lambda seen: "draining" in [replica.state for replica in seen.replicas])
        assert [await page.get() for page in pages.values()] == list(pages)
        assert len({await Page(port).get() for _ in range(10)}) == 1
        await backend.stop(made.app)
        for page in pages.values():
            with pytest.raises(AssertionError, match="is stopped"):
                await page.get()


@pytest.mark.usefixtures("short_grace")
async def test_a_page_keeps_its_draining_replica_through_a_restart_of_the_server(house: House) -> None:
    port = house.with_envoy()
    page, ingress = Page(port), house.plane._ingress
    async with contextlib.AsyncExitStack() as socket:
        async with house.open(keep=True) as backend:
            await backend.apply(sticky(1))
            await house.ready()
            old = await page.get()
            await socket.enter_async_context(page.socket())
            await backend.apply(sticky(2))
            await house.seen(lambda seen: "draining" in [replica.state for replica in seen.replicas])
        assert await page.get() == old
        house.with_envoy()
        house.plane._ingress = ingress
        async with house.open() as backend:
            await backend.apply(sticky(2))
            await house.ready(2)
            while not house.plane._without_streams:  # until this server has taken over the sessions
                assert await page.get() == old
            assert [list(revisions) for revisions in house.plane._draining.values()] == [[1]]
            assert await page.get() == old
            await socket.aclose()
            assert (await page.polls_until_it_leaves(old)).startswith("r2")
            await house.seen(lambda seen: len(seen.replicas) == 1)


async def test_a_websocket_keeps_an_old_revision_only_until_the_drain_ends(house: House) -> None:
    port = house.with_envoy()
    async with house.open() as backend:
        await backend.apply(sticky(1, timeouts=Timeouts(request=5)))
        await house.ready()
        page = Page(port)
        old = await page.get()
        async with page.socket():
            await backend.apply(sticky(2))
            assert (await page.polls_until_it_leaves(old)).startswith("r2")
            await house.seen(lambda seen: len(seen.replicas) == 1)


@pytest.mark.parametrize(
    ("connections", "seconds"),
    [
        (lambda now: [], 0),
        (lambda now: [now, now + 1], QUIET_SECONDS),
        (lambda now: [0] * (now <= 20), 20 + PAGE_SECONDS),
        (lambda now: [0] * (now <= 20) + [100 + now], 20 + PAGE_SECONDS),
        (lambda now: [0] * (now <= 20) + [1] * (30 <= now <= 30 + STREAM_SECONDS), 30 + STREAM_SECONDS + PAGE_SECONDS),
    ],
    ids=["idle", "overlapping-polls", "stream", "stream-and-polls", "reconnected-stream"],
)
def test_only_streams_keep_sessions(connections: Any, seconds: float) -> None:
    watch = StreamWatch(0)
    assert next(now for now in range(100) if not watch.keeps_sessions(now, connections(now))) == seconds
