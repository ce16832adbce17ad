"""The proxy's way to a replica: one connection for each request, in HTTP/1.1 or HTTP/2."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import h2.config
import h2.connection
import h2.events
import httptools

Headers = list[tuple[bytes, bytes]]
PART = 64 * 1024
BODYLESS_STATUSES = frozenset({204, 304})
FRAME_HEADER_SIZE = 9


def is_bodyless(method: bytes, status: int) -> bool:
    """Whether a final response ends with its headers, whatever Content-Length or Transfer-Encoding say."""
    return method == b"HEAD" or status in BODYLESS_STATUSES


class Reset(Exception):
    """The replica ended the connection before its answer was complete."""


class Http1:
    """`send` and `events` may go on at the same time."""

    complete = False
    """Whether the head of the answer is all of it. gRPC says errors so, without trailers."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self._chunked = False
        self._events: list[tuple[str, Any]] = []
        self._parser: Any = httptools.HttpResponseParser(self)
        self._headers: Headers = []
        self._method = b""
        self._interim = self._final = self._ended = False

    async def begin(self, method: bytes, target: bytes, headers: Headers, *, body: bool) -> None:
        self._method = method
        names = {name for name, _ in headers}
        self._chunked = body and b"content-length" not in names
        head = [method + b" " + target + b" HTTP/1.1", *(name + b": " + value for name, value in headers)]
        if self._chunked:
            head.append(b"transfer-encoding: chunked")
        if b"upgrade" not in names:
            head.append(b"connection: close")
        self.writer.write(b"\r\n".join(head) + b"\r\n\r\n")
        await self.writer.drain()

    async def send(self, data: bytes, *, last: bool) -> None:
        if self._chunked:
            data = b"%x\r\n%b\r\n" % (len(data), data) if data else b""
            data += b"0\r\n\r\n" if last else b""
        if data:
            self.writer.write(data)
            await self.writer.drain()

    async def events(self) -> AsyncIterator[tuple[str, Any]]:
        """`head` with status and headers, then `body` with bytes, then `end` with trailers. Raises Reset."""
        ended = False
        while not ended:
            data = await self.reader.read(PART)
            try:
                if data:
                    self._feed(data)
                elif self._until_close:
                    self._events.append(("end", []))
                else:
                    raise Reset
            except httptools.HttpParserUpgrade:
                pass
            except httptools.HttpParserError as error:
                raise Reset from error
            events, self._events = self._events, []
            for event in events:
                yield event
                ended = event[0] == "end"

    def _feed(self, data: bytes) -> None:
        """Parse headers line by line, to stop where they end: httptools cannot be told that no body follows."""
        start = 0
        while start < len(data) and not self._ended:
            end = len(data) if self._final else (data.find(b"\n", start) + 1 or len(data))
            self._parser.feed_data(data[start:end])
            start = end
            if self._interim:
                # The framing and Connection headers of a 1xx response must not affect the next response.
                self._parser = httptools.HttpResponseParser(self)
                self._interim = False

    def close(self) -> None:
        self.writer.close()

    # - httptools calls these -

    _until_close = False

    def on_header(self, name: bytes, value: bytes) -> None:
        self._headers.append((name.lower(), value))

    def on_headers_complete(self) -> None:
        status, headers = self._parser.get_status_code(), self._headers
        self._headers = []
        names = {name for name, _ in headers}
        if status >= 200 or status == 101:
            self._until_close = not names & {b"content-length", b"transfer-encoding"}
            self._events.append(("head", (status, headers)))
            self._final = True
            if is_bodyless(self._method, status):
                self.on_message_complete()
        else:
            self._interim = True

    def on_body(self, data: bytes) -> None:
        self._events.append(("body", data))

    def on_message_complete(self) -> None:
        if self._final and not self._ended:
            self._ended = True
            self._events.append(("end", self._headers))


class Http2:
    """For apps that speak HTTP/2 without TLS, which is gRPC."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self._h2 = h2.connection.H2Connection(
            h2.config.H2Configuration(header_encoding=None, validate_outbound_headers=False)
        )
        self._stream = 1
        self._method = b""
        self._room = asyncio.Event()
        self.complete = False

    async def begin(self, method: bytes, target: bytes, headers: Headers, *, body: bool) -> None:
        self._method = method
        host = next((value for name, value in headers if name == b"host"), b"")
        pseudo = [(b":method", method), (b":path", target), (b":scheme", b"http"), (b":authority", host)]
        self._h2.initiate_connection()
        rest = [(name, value) for name, value in headers if name != b"host"]
        self._h2.send_headers(self._stream, [*pseudo, *rest], end_stream=not body)
        await self._flush()

    async def send(self, data: bytes, *, last: bool) -> None:
        while data:
            room = min(self._h2.local_flow_control_window(self._stream), self._h2.max_outbound_frame_size)
            if room <= 0:
                self._room.clear()
                await self._room.wait()
                continue
            self._h2.send_data(self._stream, data[:room])
            data = data[room:]
            await self._flush()
        if last:
            self._h2.end_stream(self._stream)
            await self._flush()

    async def events(self) -> AsyncIterator[tuple[str, Any]]:
        """As those of `Http1`."""
        trailers: Headers = []
        status = 0
        while True:
            # One frame at a time up to the final headers: h2 rejects the empty DATA frame that may end
            # a 304 with a Content-Length, and drops the events of all frames passed along with it.
            data = await (self.reader.read(PART) if status else self._read_frame())
            if not data:
                raise Reset
            for event in self._h2.receive_data(data):
                if isinstance(event, h2.events.ResponseReceived):
                    headers = dict(event.headers)
                    self.complete = event.stream_ended is not None
                    status = int(headers[b":status"])
                    yield "head", (status, [item for item in event.headers if not item[0].startswith(b":")])
                    if is_bodyless(self._method, status):
                        yield "end", []
                        return
                elif isinstance(event, h2.events.DataReceived):
                    yield "body", event.data
                    self._h2.acknowledge_received_data(event.flow_controlled_length, self._stream)
                elif isinstance(event, h2.events.TrailersReceived):
                    trailers = list(event.headers)
                elif isinstance(event, h2.events.StreamReset | h2.events.ConnectionTerminated):
                    raise Reset
                elif isinstance(event, h2.events.StreamEnded):
                    yield "end", trailers
                    return
                elif isinstance(event, h2.events.WindowUpdated | h2.events.RemoteSettingsChanged):
                    self._room.set()
            await self._flush()

    async def _read_frame(self) -> bytes:
        try:
            header = await self.reader.readexactly(FRAME_HEADER_SIZE)
            length = int.from_bytes(header[:3], "big")
            if length > self._h2.max_inbound_frame_size:
                raise Reset
            return header + await self.reader.readexactly(length)
        except asyncio.IncompleteReadError as error:
            raise Reset from error

    async def _flush(self) -> None:
        self.writer.write(self._h2.data_to_send())
        await self.writer.drain()

    def close(self) -> None:
        with contextlib.suppress(Exception):
            self._h2.reset_stream(self._stream, 8)
            self.writer.write(self._h2.data_to_send())
        self.writer.close()
