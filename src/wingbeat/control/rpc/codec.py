"""How messages are read from and written to the wire, with clear errors for what is not a message.

The generated applications answer `unknown` when a body cannot be decoded, and inflate a compressed body whole before
they look at its size. Both are mended here.
"""

from __future__ import annotations

import asyncio
import contextlib
import gzip
import struct
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from connectrpc.code import Code
from connectrpc.errors import ConnectError
from google.protobuf.json_format import MessageToJson, Parse, SerializeToJsonError

from wingbeat.control.rpc.errors import CLIENT
from wingbeat.control.rpc.limits import LARGE, current_limit, too_large
from wingbeat.control.rpc.streams import STREAM_LIMIT
from wingbeat.execution.fields import note_json
from wingbeat.sdk.inputs.finite import with_finite_schemas

MAX_MESSAGE_BYTES = LARGE
"""Of one message, decompressed."""
INLINE_JSON_BYTES = 8192
"""Larger JSON bodies are parsed in a thread."""

STORED_BYTES = 4096
"""Up to here compression costs more than it saves: setting it up takes longer than answering most calls."""


def _stored(data: bytes) -> bytes:
    """A gzip file (RFC 1952) with `data` in one block that is not compressed."""
    size = len(data)
    head = b"\x1f\x8b\x08\0\0\0\0\0\0\xff\x01" + struct.pack("<HH", size, size ^ 0xFFFF)
    return head + data + struct.pack("<II", zlib.crc32(data), size)


def _malformed(message: Any, form: str, error: Exception) -> ConnectError:
    detail = str(error)[:300].rstrip(".")
    return ConnectError(
        Code.INVALID_ARGUMENT,
        f"the body is not a {message.DESCRIPTOR.name} in {form} ({detail}); {CLIENT}",
    )


class ProtobufCodec:
    def name(self) -> str:
        return "proto"

    def encode(self, message: Any) -> bytes:
        return bytes(message.SerializeToString())

    def decode(self, data: bytes | bytearray, message: Any) -> Any:
        try:
            message.ParseFromString(bytes(data))
        except Exception as error:
            raise _malformed(message, "protobuf", error) from error
        return message


class JsonCodec:
    """Proto3 JSON. Unknown fields are no error, as newer clients may send them; they are noted for `admit`."""

    def name(self) -> str:
        return "json"

    def encode(self, message: Any) -> bytes:
        try:
            return str(MessageToJson(message, indent=None)).encode()
        except (ValueError, SerializeToJsonError):
            return str(MessageToJson(with_finite_schemas(message), indent=None)).encode()

    def decode(self, data: bytes | bytearray, message: Any) -> Any:
        try:
            Parse(bytes(data) or b"{}", message, ignore_unknown_fields=True)
            note_json(bytes(data) or b"{}", message)
        except (Exception, RecursionError) as error:
            raise _malformed(message, "JSON", error) from error
        return message


class _DeferredJson(JsonCodec):
    """A codec cannot await, so it leaves a large body to this class as the outermost interceptor."""

    _thread = ThreadPoolExecutor(1, thread_name_prefix="wingbeat-json")
    """One, so that large requests wait for each other instead of starving the event loop."""

    def decode(self, data: bytes | bytearray, message: Any) -> Any:
        parse = partial(super().decode, data, message)
        return parse if len(data) > INLINE_JSON_BYTES else parse()

    async def _parsed(self, request: Any) -> Any:
        return await asyncio.wrap_future(self._thread.submit(request)) if isinstance(request, partial) else request

    async def intercept_unary(self, call_next: Callable[[Any, Any], Awaitable[Any]], request: Any, ctx: Any) -> Any:
        return await call_next(await self._parsed(request), ctx)

    async def intercept_server_stream(
        self, call_next: Callable[[Any, Any], Any], request: Any, ctx: Any
    ) -> AsyncIterator[Any]:
        async with contextlib.aclosing(call_next(await self._parsed(request), ctx)) as stream:
            async for message in stream:
                yield message


class BoundedGzip:
    """Gzip that stops inflating at the size limit, and spends little on answers: the peer is near."""

    def name(self) -> str:
        return "gzip"

    def compress(self, data: bytes | bytearray | memoryview) -> bytes:
        if len(data) <= STORED_BYTES:
            return _stored(bytes(data))
        return gzip.compress(data, compresslevel=1, mtime=0)

    def decompress(self, data: bytes | bytearray | memoryview) -> bytes:
        inflater, limit = zlib.decompressobj(wbits=31), current_limit.get()
        try:
            result = inflater.decompress(data, limit + 1)
        except zlib.error as error:
            raise ConnectError(Code.INVALID_ARGUMENT, f"the body is not gzip ({error}); {CLIENT}") from error
        if len(result) > limit:
            raise too_large("the request", limit, " after decompression")
        if not inflater.eof:
            raise ConnectError(Code.INVALID_ARGUMENT, f"the body is not gzip (it is truncated); {CLIENT}")
        return result


def mount(application: type[Any], service: Any, interceptors: tuple[Any, ...]) -> Any:
    """The generated `application` around `service`, with our codecs, limits and interceptors."""
    json = _DeferredJson()
    app = application(
        service,
        interceptors=(json, *interceptors, STREAM_LIMIT),
        read_max_bytes=MAX_MESSAGE_BYTES,
        compressions=[BoundedGzip()],
    )
    # The generated constructors do not pass codecs on; a test pins that this attribute is what is used.
    codecs = (ProtobufCodec(), json)
    app._codecs = {codec.name(): codec for codec in codecs}
    return app


def paths_of(app: Any) -> list[str]:
    """The URL paths of a mounted service."""
    return list(app._endpoints(app._service))


def endpoint_of(app: Any, method: str) -> Any:
    """A method of a mounted service, with all its interceptors."""
    return app._resolve_endpoints(app._service)[f"{app.path}/{method}"]


def intercept(app: Any, interceptor: Any) -> None:
    """Add an innermost interceptor to a mounted service, before its first request."""
    assert app._resolved_endpoints is None
    app._interceptors = (*app._interceptors, interceptor)
