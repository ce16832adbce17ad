"""The request limits that docs/reference/guarantees.md states."""

import asyncio
import contextlib

import httpx
import pytest
from connectrpc.errors import ConnectError
from flyteidl2.core.literals_pb2 import Literal

from wingbeat.auth import Principal
from wingbeat.control.rpc import streams
from wingbeat.control.rpc.codec import JsonCodec, ProtobufCodec
from wingbeat.server.web import http1


@pytest.mark.parametrize(
    ("size", "end", "words"),
    [
        (60_000, b"\r\n\r\n", b"200 OK"),
        (66_000, b"\r\n\r\n", b"larger than 65536"),
        (66_000, b"", b"larger than 65536"),
    ],
)
async def test_header_size(started, size, end, words):
    reader, writer = await asyncio.open_connection(started.host, started.port)
    with contextlib.closing(writer):
        writer.write(b"GET /healthz HTTP/1.1\r\nhost: 127.0.0.1:%d\r\nx: %b%b" % (started.port, b"x" * size, end))
        assert words in await reader.read(1000)


async def test_unfinished_headers_time_out(started, monkeypatch):
    monkeypatch.setattr(http1, "HEADER_SECONDS", 0.01)
    reader, writer = await asyncio.open_connection(started.host, started.port)
    with contextlib.closing(writer):
        writer.write(b"GET /healthz HTTP/1.1\r\n")
        assert await reader.read() == b""


@pytest.mark.parametrize("codec", [ProtobufCodec(), JsonCodec()], ids=["protobuf", "json"])
def test_nesting(codec):
    def nested(lists):
        inner = outer = Literal()
        for _ in range(lists):
            inner = inner.collection.literals.add()
        return outer

    assert codec.decode(codec.encode(nested(49)), Literal()) == nested(49)
    with pytest.raises(ConnectError, match="the body is not a Literal"):
        codec.decode(codec.encode(nested(51)), Literal())


async def test_open_streams_per_user_and_in_total(start, monkeypatch):
    monkeypatch.setattr(streams, "MAX_USER_STREAMS", 2)
    monkeypatch.setattr(streams, "MAX_STREAMS", streams.STREAM_LIMIT._total + 3)

    def admit(scope, receive, send, dispatch):
        return dispatch(Principal(dict(scope["headers"])[b"user"].decode()), scope, receive, send)

    started = await start(admit=admit)
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(started.server.stop, 1)
        http = await stack.enter_async_context(httpx.AsyncClient(base_url=started.url))
        held = []

        async def watch(user):
            headers = {"content-type": "application/connect+json", "user": user}
            request = http.stream(
                "POST", "/flyteidl2.workflow.StateService/Watch", headers=headers, content=b"\0\0\0\0\2{}"
            )
            response = await stack.enter_async_context(request)
            held.append((response, response.aiter_bytes()))
            return await anext(held[-1][1])

        assert [b"sentinel" in await watch("a") for _ in range(2)] == [True, True]
        assert b"a has reached the limit of 2" in await watch("a")
        assert b"sentinel" in await watch("b")
        assert b"the server has reached the limit" in await watch("c")
        await held[0][0].aclose()
        await started.state.ended.wait()
        assert b"sentinel" in await watch("a")
