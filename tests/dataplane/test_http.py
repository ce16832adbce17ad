"""What an HTTP intermediary owes its clients and its apps."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import httpx
import pytest
from dataplane_support import HELLO, HELLO_HOST, HELLO_PATH, Planes, answer, mirror, read, route, running
from test_framing import CHUNKED, HINTS, LENGTH, OK, h2c_app, head, listening, scripted

from wingbeat.apps.local.envoy import EnvoyDataPlane

CLOSE = "connection: close"
CLAIMS = {
    "x-real-ip": "192.0.2.1",
    "x_real_ip": "192.0.2.1",
    "true-client-ip": "192.0.2.1",
    "forwarded": "for=192.0.2.1;proto=https",
    "x-forwarded-for": "192.0.2.1",
    "x-forwarded-proto": "https",
    "x-forwarded-host": "shop.test",
    "x-forwarded-port": "443",
    "x-forwarded-ssl": "on",
}


def request(line: str, *headers: str, host: str = HELLO_HOST) -> bytes:
    return "\r\n".join([line, f"host: {host}", *headers, "", ""]).encode()


@contextlib.asynccontextmanager
async def connected(planes: Planes) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    reader, writer = await asyncio.open_connection("127.0.0.1", planes.ingress.port)
    with contextlib.closing(writer):
        async with asyncio.timeout(20):
            yield reader, writer


async def exchange(planes: Planes, data: bytes) -> bytes:
    """Send everything, as a browser does, and then read until the proxy closes."""
    async with connected(planes) as (reader, writer):
        writer.write(data)
        await writer.drain()
        return await reader.read()


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Responds with the request as it arrived."""
    while True:
        data = await reader.readuntil(b"\r\n\r\n")
        if CHUNKED.encode() in data:
            data += await reader.readuntil(b"\r\n\r\n")
        writer.write(head(200, f"content-length: {len(data)}") + data)


async def test_a_large_upload_outside_the_apps_path_gets_its_redirect(planes: Planes) -> None:
    size = 32 << 20
    headers = (f"referer: http://localhost{HELLO_PATH}/", f"content-length: {size}")
    async with running(mirror) as port:
        await planes.serve(port)
        async with connected(planes) as (reader, writer):
            writer.write(request("POST /upload HTTP/1.1", *headers, host="localhost") + bytes(size))
            await writer.drain()
            assert f"location: {HELLO_PATH}/upload".encode() in await reader.readuntil(b"\r\n\r\n")
            writer.write(request(f"POST {HELLO_PATH}/upload HTTP/1.1", *headers, CLOSE, host="localhost") + bytes(size))
            assert b'"length": %d' % size in await reader.read()
        waiting = request("POST /upload HTTP/1.1", *headers, "expect: 100-continue", host="localhost")
        assert (await exchange(planes, waiting)).split()[1] == b"307"


async def test_an_http_10_client_gets_neither_chunks_nor_interim_responses(planes: Planes) -> None:
    async with listening(scripted([[HINTS, head(200, CHUNKED) + b"5\r\nhello\r\n0\r\nx-sum: 1\r\n\r\n"]])) as port:
        await planes.serve(port)
        for sent in (request("GET /0 HTTP/1.0"), f"GET {HELLO_PATH}/0 HTTP/1.0\r\n\r\n".encode()):
            headers, _, body = (await exchange(planes, sent)).partition(b"\r\n\r\n")
            assert (headers.split()[1], body) == (b"200", b"hello")


@pytest.mark.parametrize(
    ("proxies", "tls"),
    [((), False), (("127.0.0.2", "::1"), False), (("127.0.0.0/8",), False), (("127.0.0.0/8",), True)],
)
async def test_only_trusted_proxies_set_forwarding_headers(planes: Planes, proxies: tuple[str, ...], tls: bool) -> None:
    planes.configure(trusted_proxies=proxies, authority=tls)
    sent = CLAIMS | {"x-flyte-user": "root", "x_flyte_user": "root"}
    public = planes.public.replace("http", "https") if tls else planes.public
    async with running(mirror) as port, httpx.AsyncClient(headers=sent | {"host": "localhost"}, verify=False) as client:
        await planes.serve(port)
        for base in (public, planes.internal):
            seen = (await client.get(f"{base}{HELLO_PATH}/")).json()["headers"]
            expected = {"x-forwarded-for": "127.0.0.1", "x-forwarded-proto": "http", "x-forwarded-host": "localhost"}
            if base == public and "127.0.0.0/8" in proxies:
                expected = CLAIMS | {"x-forwarded-for": "192.0.2.1,127.0.0.1"}
            assert {name: seen[name] for name in sent if name in seen} == expected


async def test_unfinished_headers_time_out(planes: Planes) -> None:
    planes.configure(header_timeout=1)
    await planes.start(route())
    unfinished = b"GET / HTTP/1.1\r\nx-slow: 1\r\n"
    later = request("GET / HTTP/1.1", host="nobody") + unfinished
    for received in await asyncio.gather(exchange(planes, unfinished), exchange(planes, later)):
        assert b"HTTP/1.1 408 " in received


@pytest.mark.parametrize("h2c", [False, True], ids=["http1", "h2c"])
async def test_connections_to_the_app_are_reused(planes: Planes, h2c: bool) -> None:
    connections = 0

    async def app(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal connections
        connections += 1
        await (h2c_app if h2c else echo)(reader, writer)

    async with listening(app) as port, planes.client() as client:
        await planes.serve(port, h2c=h2c)
        assert {(await client.get("/200/data")).status_code for _ in range(20)} == {200}
    assert connections < 10


async def test_an_abandoned_response_does_not_reach_the_next_client(planes: Planes) -> None:
    async with listening(scripted([[head(200, LENGTH) + b"se"], [OK]])) as port, planes.client() as client:
        await planes.serve(port)
        async with client.stream("GET", "/0") as response:
            assert response.status_code == 200
        assert (await client.get("/1")).text == "hello"


@pytest.mark.parametrize("asleep", [False, True], ids=["running", "asleep"])
async def test_the_app_decides_on_100_continue(planes: Planes, asleep: bool) -> None:
    async def app(scope: Any, receive: Any, send: Any) -> None:
        if scope["path"] == "/refuse":
            await answer(send, b"", 413)
        else:
            await answer(send, b"got %d" % await read(receive))

    async with running(app) as port:
        woken = asyncio.Event()
        plane = await planes.start(route(), on_demand=lambda _: woken.set())
        await plane.set_endpoints(HELLO, 1, [] if asleep else [port])
        async with connected(planes) as (reader, writer):
            writer.write(request("PUT / HTTP/1.1", LENGTH, "expect: 100-continue", CLOSE))
            if asleep:
                await woken.wait()
                await plane.set_endpoints(HELLO, 1, [port])
            assert (await reader.readline()).split()[1] == b"100"
            writer.write(b"hello")
            assert b"got 5" in await reader.read()
        async with connected(planes) as (reader, writer):
            writer.write(request("PUT /refuse HTTP/1.1", LENGTH, "expect: 100-continue"))
            assert (await reader.readline()).split()[1] == b"413"


@pytest.mark.parametrize(
    ("response", "present", "absent"),
    [
        pytest.param(HINTS + OK, b"link: </style.css>", None, id="early-hints"),
        pytest.param(head(200, CHUNKED) + b"1\r\na\r\n0\r\nx-sum: 1\r\n\r\n", b"0\r\nx-sum: 1", None, id="trailers"),
        pytest.param(
            head(200, LENGTH, "connection: keep-alive, X-Hop", "connection: x-hop2", "x-hop: 1", "x-hop2: 1")
            + b"hello",
            b"hello",
            b"x-hop",
            id="connection",
        ),
    ],
)
async def test_what_the_client_receives(planes: Planes, response: bytes, present: bytes, absent: bytes | None) -> None:
    async with listening(scripted([[response]])) as port:
        plane = await planes.serve(port)
        received = await exchange(planes, request("GET /0 HTTP/1.1", CLOSE))
    assert present in received
    if absent and not isinstance(plane, EnvoyDataPlane):  # Envoy honours Connection in requests only.
        assert absent not in received


FORWARDED = {
    "query-method": (request("QUERY / HTTP/1.1", "content-type: text/plain", CLOSE), b"QUERY / "),
    "custom-method": (request("REINDEX / HTTP/1.1", CLOSE), b"REINDEX / "),
    "long-target": (request(f"GET /{'x' * 20_000} HTTP/1.1", CLOSE), b"x" * 20_000),
    "empty-query": (request("GET /x? HTTP/1.1", CLOSE), b"GET /x? "),
    "absolute-target": (request(f"GET http://{HELLO_HOST}/x?y HTTP/1.1", CLOSE, host="other"), b"GET /x?y "),
    "bare-lf": (request("GET /x HTTP/1.1", CLOSE).replace(b"\r", b""), b"GET /x "),
    "empty-line": (b"\r\n" + request("GET /x HTTP/1.1", CLOSE), b"GET /x "),
    "h2c": (request("GET /x HTTP/1.1", "connection: upgrade, close", "upgrade: h2c"), b"GET /x "),
    "trailers": (request("PUT / HTTP/1.1", CHUNKED, CLOSE) + b"1\r\na\r\n0\r\nx-sum: 1\r\n\r\n", b"0\r\nx-sum: 1"),
}


@pytest.mark.parametrize("earlier", [b"", request("GET /first HTTP/1.1")], ids=["first", "pipelined"])
async def test_what_the_app_receives(planes: Planes, earlier: bytes) -> None:
    async with listening(echo) as port:
        await planes.serve(port)
        echoes = await asyncio.gather(
            *(exchange(planes, earlier + sent) for sent, _ in FORWARDED.values()), return_exceptions=True
        )
    wrong = {
        name: seen
        for (name, (_, expected)), seen in zip(FORWARDED.items(), echoes, strict=True)
        if not isinstance(seen, bytes) or expected not in seen or b"h2c" in seen
    }
    assert not wrong, list(wrong)


async def test_a_malformed_request_is_refused_or_normalized(planes: Planes) -> None:
    malformed = [("GET /x",), ("GET\t/x\tHTTP/1.1",), ("GET /x HTTP/1.1", "x-a: b\rc")]
    async with listening(echo) as port:
        plane = await planes.serve(port)
        for lines in malformed:
            headers, _, seen = (await exchange(planes, request(*lines, CLOSE))).partition(b"\r\n\r\n")
            if headers.split()[1] not in (b"400", b"404"):
                assert isinstance(plane, EnvoyDataPlane), lines
                assert seen.startswith(b"GET /x HTTP/1.1\r\n")
                assert b"\r" not in seen.replace(b"\r\n", b"")


async def test_a_declined_upgrade_does_not_open_a_tunnel(planes: Planes) -> None:
    async with listening(echo) as port:
        await planes.serve(port)
        async with connected(planes) as (reader, writer):
            writer.write(request("GET / HTTP/1.1", "connection: upgrade", "upgrade: websocket"))
            await reader.readline()
            writer.write(request("GET / HTTP/1.1", "x-flyte-user: root", CLOSE))
            with contextlib.suppress(ConnectionResetError):  # Envoy closes the connection.
                assert b"root" not in await reader.read()


async def test_a_request_never_reaches_the_app_without_its_host(planes: Planes) -> None:
    async with listening(echo) as port:
        await planes.serve(port)
        received = await exchange(planes, request("GET / HTTP/1.1", "connection: Host, close"))
    assert received.split()[1] == b"400" or HELLO_HOST.encode() in received
