"""Two replicas that share a database. tests/auth/test_idempotency.py has a whole server."""

import asyncio

import httpx
import pytest

from wingbeat.database.factory import open_database
from wingbeat.server.web import idempotency
from wingbeat.server.web.asgi import TEXT, respond


class Handler:
    def __init__(self):
        self.calls = 0
        self.entered = asyncio.Event()
        self.proceed = asyncio.Event()

    async def __call__(self, scope, receive, send):
        self.calls += 1
        self.entered.set()
        await self.proceed.wait()
        await respond(send, 200, f"call {self.calls}".encode(), TEXT)


@pytest.fixture(params=["sqlite", pytest.param("postgresql", marks=pytest.mark.postgresql)])
def location(request, tmp_path):
    return tmp_path / "db" if request.param == "sqlite" else request.getfixturevalue("migrated_postgresql_url")


@pytest.fixture
async def replicas(location):
    databases = [await open_database(location) for _ in range(2)]
    yield [idempotency.Idempotency(database, b"secret") for database in databases]
    for database in databases:
        await database.close()


async def post(replica, handler):
    transport = httpx.ASGITransport(lambda scope, receive, send: replica.wrap(handler, scope)(scope, receive, send))
    async with httpx.AsyncClient(transport=transport) as client:
        return await client.post("http://replica/change", json={}, headers={"idempotency-key": "key"})


async def test_a_repeat_on_another_replica_gets_the_first_response(replicas):
    handler = Handler()
    requests = asyncio.gather(*(post(replica, handler) for replica in replicas))
    await handler.entered.wait()
    handler.proceed.set()
    assert [response.text for response in await requests] == ["call 1", "call 1"]


async def test_an_interrupted_request_is_not_performed_again(replicas, monkeypatch):
    monkeypatch.setattr(idempotency, "WAIT_SECONDS", 0)
    handler = Handler()
    first = asyncio.create_task(post(replicas[0], handler))
    await handler.entered.wait()
    first.cancel()
    await asyncio.wait([first])
    repeat = await post(replicas[1], handler)
    assert (repeat.status_code, repeat.json()["message"], handler.calls) == (409, idempotency.NO_OUTCOME, 1)
