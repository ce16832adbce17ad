"""Where a response ends: interim (1xx) responses, and final responses that have no body."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any
from unittest.mock import AsyncMock, Mock

import h2.config
import h2.connection
import h2.events
import httpx
import pytest
from dataplane_support import HELLO_HOST, Planes, mirror, running

from wingbeat.apps.local.envoy import EnvoyDataPlane
from wingbeat.apps.local.proxy.upstream import Http1, Reset

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]

LENGTH = "content-length: 5"
CHUNKED = "transfer-encoding: chunked"


def head(status: int, *headers: str) -> bytes:
    return "\r\n".join([f"HTTP/1.1 {status} Reason", *headers, "", ""]).encode()


OK = head(200, LENGTH) + b"hello"
HINTS = head(103, "link: </style.css>; rel=preload")
INTERIM = [[head(100)], [head(102)], [HINTS], [head(100), head(102), HINTS, HINTS]]
FINAL = [OK, head(200, CHUNKED) + b"5\r\nhello\r\n0\r\n\r\n"]
BODYLESS = {
    "head-length": ("HEAD", 200, [LENGTH]),
    "head-chunked": ("HEAD", 200, [CHUNKED]),
    "head-plain": ("HEAD", 404, []),
    "head-grpc": ("HEAD", 200, [LENGTH, "content-type: application/grpc"]),
    "204-plain": ("GET", 204, []),
    "204-length": ("GET", 204, [LENGTH]),
    "204-chunked": ("GET", 204, [CHUNKED]),
    "304-length": ("GET", 304, [LENGTH]),
    "304-chunked": ("GET", 304, [CHUNKED]),
}


@pytest.fixture(params=["http1", "http2"])
async def http(request: pytest.FixtureRequest, planes: Planes) -> AsyncIterator[httpx.AsyncClient]:
    http2 = request.param == "http2"
    async with httpx.AsyncClient(
        base_url=planes.public, headers={"host": HELLO_HOST}, http1=not http2, http2=http2, timeout=30
    ) as client:
        yield client


@contextlib.asynccontextmanager
async def listening(handler: Handler) -> AsyncIterator[int]:
    writers: list[asyncio.StreamWriter] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        with contextlib.suppress(OSError, asyncio.IncompleteReadError):
            await handler(reader, writer)

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    try:
        yield server.sockets[0].getsockname()[1]
    finally:
        server.close()
        for writer in writers:
            writer.close()


def scripted(responses: Sequence[Sequence[bytes]]) -> Handler:
    """An HTTP/1.1 app that answers `/N` with the writes in `responses[N]`, and never closes the connection."""

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while True:
            path = (await reader.readuntil(b"\r\n\r\n")).split()[1]
            for part in responses[int(path[1:])]:
                writer.write(part)
                await asyncio.sleep(0.01)  # Encourages separate reads; the parser tests below force every split.

    return handle


async def h2c_app(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answers `/STATUS/FRAME` after two interim responses, and ends the stream with a `headers` or `data` frame."""
    connection = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
    connection.initiate_connection()
    while data := await reader.read(65536):
        for event in connection.receive_data(data):
            if isinstance(event, h2.events.RequestReceived):
                request = dict(event.headers)
                _, status, frame = request[b":path"].split(b"/")
                for interim in (b"102", b"103"):
                    connection.send_headers(event.stream_id, [(b":status", interim)])
                headers = [(b":status", status), (b"content-length", b"5")]
                connection.send_headers(event.stream_id, headers, end_stream=frame == b"headers")
                if frame == b"data":
                    body = b"hello" if (request[b":method"], status) == (b"GET", b"200") else b""
                    connection.send_data(event.stream_id, body, end_stream=True)
        writer.write(connection.data_to_send())


async def assert_connection_is_reused(http: httpx.AsyncClient, previous: httpx.Response, path: str) -> None:
    response = await http.get(path)
    assert (response.status_code, response.content) == (200, b"hello")
    assert response.extensions["network_stream"] is previous.extensions["network_stream"]


async def test_an_upload_with_expect_100_continue_arrives(planes: Planes, http: httpx.AsyncClient) -> None:
    async with running(mirror) as port:
        await planes.serve(port)
        response = await http.post("/", content=bytes(1_100_000), headers={"expect": "100-continue"})
        assert response.status_code == 200
        assert response.json()["length"] == 1_100_000


async def test_interim_responses_do_not_end_the_exchange(planes: Planes, http: httpx.AsyncClient) -> None:
    apart = [[*interim, final] for interim in INTERIM for final in FINAL]
    responses = [*apart, *([b"".join(parts)] for parts in apart)]
    async with listening(scripted(responses)) as port:
        await planes.serve(port)
        for number, parts in enumerate(responses):
            response = await http.get(f"/{number}")
            assert (response.status_code, response.content) == (200, b"hello"), parts
            assert "link" not in response.headers


@pytest.mark.parametrize("case", BODYLESS)
async def test_a_bodyless_response_ends_with_its_headers(planes: Planes, http: httpx.AsyncClient, case: str) -> None:
    method, status, headers = BODYLESS[case]
    async with listening(scripted([[head(status, 'etag: "1"', *headers)], [OK]])) as port:
        plane = await planes.serve(port)
        response = await http.request(method, "/0")
        if status == 204 and headers and isinstance(plane, EnvoyDataPlane):
            # HTTP forbids these headers in a 204. Envoy rejects the response; the fallback proxy drops them.
            assert response.status_code == 502
        else:
            assert (response.status_code, response.content, response.headers.get("etag")) == (status, b"", '"1"')
        if method == "HEAD" and LENGTH in headers:
            assert response.headers["content-length"] == "5"
        await assert_connection_is_reused(http, response, "/1")


async def test_bodyless_responses_of_an_http2_app(planes: Planes, http: httpx.AsyncClient) -> None:
    async with listening(h2c_app) as port:
        plane = await planes.serve(port, h2c=True)
        for frame in ("headers", "data"):
            for method, status in (("HEAD", 200), ("GET", 304)):
                if (status, frame) == (304, "data") and isinstance(plane, EnvoyDataPlane):
                    continue  # Envoy forwards these valid frames unchanged, and the h2 library in httpx rejects them.
                response = await http.request(method, f"/{status}/{frame}")
                assert (response.status_code, response.content) == (status, b""), (method, frame)
                await assert_connection_is_reused(http, response, "/200/data")


async def parse(method: str, *reads: bytes) -> tuple[int, bytes]:
    """The status and body that the fallback proxy parses from exactly these reads, followed by EOF."""
    pending = iter(reads)

    async def read(size: int) -> bytes:
        return next(pending, b"")

    upstream = Http1(Mock(read=read), Mock(drain=AsyncMock()))
    await upstream.begin(method.encode(), b"/", [], body=False)
    events: list[tuple[str, Any]] = [event async for event in upstream.events()]
    assert [kind for kind, _ in events if kind != "body"] == ["head", "end"]
    return events[0][1][0], b"".join(value for kind, value in events if kind == "body")


@pytest.mark.parametrize("final", [*FINAL, head(200) + b"hello"], ids=["length", "chunked", "until-close"])
async def test_the_parser_skips_interim_responses_wherever_reads_are_split(final: bytes) -> None:
    data = head(100, "connection: close") + HINTS + head(104, CHUNKED) + head(199, LENGTH) + final
    for split in range(1, len(data) + 1):
        assert await parse("GET", data[:split], data[split:]) == (200, b"hello")


@pytest.mark.parametrize("case", BODYLESS)
async def test_the_parser_ignores_bytes_after_a_bodyless_response(case: str) -> None:
    method, status, headers = BODYLESS[case]
    data = head(status, *headers) + b"hello"
    for split in range(1, len(data) + 1):
        assert await parse(method, data[:split], data[split:]) == (status, b"")


@pytest.mark.parametrize("data", [head(100), head(100) + OK[:-1]], ids=["no-final-response", "truncated-body"])
async def test_the_parser_reports_an_incomplete_response_after_an_interim_one(data: bytes) -> None:
    with pytest.raises(Reset):
        await parse("GET", data)
