"""Writes over our own connections, against a scripted server. TLS and proxies are in test_credentials.py."""

import asyncio
import contextlib
import re

import pytest

from wingbeat.kubernetes import Client, Credentials, Unreachable
from wingbeat.kubernetes import client as client_module
from wingbeat.kubernetes.direct import DirectPool

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
CLOSE = None


class Script:
    """Answers each request with the next list of parts, and records (connection number, head, body)."""

    def __init__(self, answers):
        self.answers, self.seen, self.writers = iter(answers), [], []

    async def serve(self, reader, writer):
        self.writers.append(writer)
        number = len(self.writers)
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode()
                self.seen.append((number, head, await reader.readexactly(int(re.search(r"Length: (\d+)", head)[1]))))
                for part in next(self.answers):
                    if part is CLOSE:
                        return
                    writer.write(part)
                    await asyncio.sleep(0)

    @property
    def connections(self):
        return [number for number, _, _ in self.seen]


@contextlib.asynccontextmanager
async def scripted(*answers, token="t"):
    script = Script(answers)
    async with await asyncio.start_server(script.serve, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with Client(Credentials(url, token=token)) as client:
            yield script, lambda **options: client.request("POST", "/api/v1/pods", body=b"{}", **options)


async def test_writes_share_a_connection_whatever_the_framing():
    chunked = b"HTTP/1.1 201 Created\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n2\r\nbc\r\n0\r\n\r\n"
    answers = [[OK], [bytes([byte]) for byte in chunked], [b"HTTP/1.1 100 Continue\r\n\r\n", OK]]
    async with scripted(*answers) as (script, write):
        assert [await write() for _ in answers] == [b"ok", b"abc", b"ok"]
    assert script.connections == [1, 1, 1]
    _, head, body = script.seen[0]
    assert body == b"{}" and head.startswith("POST /api/v1/pods HTTP/1.1\r\nHost: 127.0.0.1:")
    assert "\r\nAuthorization: Bearer t\r\n" in head and "Accept-Encoding" not in head


@pytest.mark.parametrize("answer", [[CLOSE], [OK[:-1], CLOSE], [b"SSH-2.0\r\n"], [], [OK[:-1]]])
async def test_a_write_without_a_whole_response_is_not_repeated_and_its_connection_is_dropped(answer):
    async with scripted(answer, [OK]) as (script, write):
        with pytest.raises(Unreachable):
            await write(timeout=0.5)
        assert await write() == b"ok"
    assert script.connections == [1, 2]


@pytest.mark.parametrize(
    "answer",
    [OK.replace(b"OK\r\n", b"OK\r\nConnection: close\r\n"), OK + b"HTTP/1.1 408 Timeout\r\nContent-Length: 1\r\n\r\n"],
)
async def test_a_connection_is_not_reused_after_a_close_header_or_an_unrequested_response(answer):
    async with scripted([answer], [OK]) as (script, write):
        assert [await write(), await write()] == [b"ok", b"ok"]
    assert script.connections == [1, 2]


async def test_a_connection_that_the_server_closed_while_idle_is_replaced():
    async with scripted([OK], [OK]) as (script, write):
        await write()
        script.writers[0].close()
        await script.writers[0].wait_closed()
        await asyncio.sleep(0.05)
        assert await write() == b"ok"
    assert script.connections == [1, 2]


async def test_an_idle_connection_expires(monkeypatch):
    monkeypatch.setattr(client_module, "KEEPALIVE_SECONDS", 0)
    async with scripted([OK], [OK]) as (script, write):
        await write()
        await write()
    assert script.connections == [1, 2]


async def test_throttling_and_redirects_are_followed():
    busy = b"HTTP/1.1 429 Too Many Requests\r\nRetry-After: 0\r\nContent-Length: 0\r\n\r\n"
    moved = b"HTTP/1.1 307 Temporary Redirect\r\nLocation: /elsewhere\r\nContent-Length: 0\r\n\r\n"
    async with scripted([busy], [moved], [moved], [OK]) as (script, write):
        assert await write() == b"ok"
    assert script.seen[-1][1].startswith("POST /elsewhere ")


async def test_a_line_break_in_a_token_sends_nothing():
    async with scripted(token="t\r\nImpersonate-User: admin") as (script, write):
        with pytest.raises(ValueError, match="line break"):
            await write()
    assert not script.writers


@pytest.mark.parametrize(
    ("server", "path", "served"),
    [
        ("http://10.0.0.1", "/apis/flyte.org/v1/taskactions/r-a0", True),
        ("http://[fd00::1]:6443/", "/api", True),
        ("http://cluster.example", "/api", False),
        ("http://10.0.0.1/clusters/a", "/api", False),
        ("http://me:secret@10.0.0.1", "/api", False),
        ("http://10.0.0.1:port", "/api", False),
        *(("http://10.0.0.1", path, False) for path in ("/a b", "/a\r\nX: y", "/a\n", "/a/../b", "/a?b", "/é")),
    ],
)
def test_only_plain_paths_at_an_address_are_served(server, path, served):
    assert DirectPool(Credentials(server), {}, 1).serves("PATCH", path) is served
