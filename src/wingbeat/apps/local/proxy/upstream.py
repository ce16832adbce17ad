"""The proxy's way to a replica: a connection that carries one request at a time, in HTTP/1.1 or HTTP/2."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any

import h2.config
import h2.connection
import h2.events
import httptools

Headers = list[tuple[bytes, bytes]]
Inform = Callable[[int, Headers], Awaitable[None]]
"""Takes an interim response."""
PART = 64 * 1024
BODYLESS_STATUSES = frozenset({204, 304})
FRAME_HEADER_SIZE = 9


def is_bodyless(method: bytes, status: int) -> bool:
    """Whether a final response ends with its headers, whatever Content-Length or Transfer-Encoding say."""
    return method == b"HEAD" or status in BODYLESS_STATUSES


class Reset(Exception):
    """The replica ended the connection before its answer was complete."""


class _Upstream:
    reused = False
    """Whether it has carried a request before this one."""
    responded = False
    """Whether any of the response to this request has arrived."""
    _sent = _finished = _closing = False

    @property
    def reusable(self) -> bool:
        """Whether request and response are both complete, and the app keeps the connection open."""
        return self._sent and self._finished and not self._closing

    def _next_request(self, *, body: bool) -> None:
        self.reused = self._finished
        self.responded = self._finished = False
        self._sent = not body


class Http1(_Upstream):
    """`send` and `events` may go on at the same time."""

    complete = False
    """Whether the head of the answer is all of it. gRPC says errors so, without trailers."""
    upgraded: bytes | None = None
    """After a 101 response: what was read beyond its headers."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self._chunked = False
        self._events: list[tuple[str, Any]] = []
        self._parser: Any = httptools.HttpResponseParser(self)
        self._headers: Headers = []
        self._method = b""
        self._interim = self._final = self._ended = False

    async def begin(self, method: bytes, target: bytes, headers: Headers, *, body: bool) -> None:
        self._next_request(body=body)
        self._parser, self._headers = httptools.HttpResponseParser(self), []
        self._final = self._ended = self._until_close = False
        self._method = method
        names = {name for name, _ in headers}
        self._chunked = body and b"content-length" not in names
        head = [method + b" " + target + b" HTTP/1.1", *(name + b": " + value for name, value in headers)]
        if self._chunked:
            head.append(b"transfer-encoding: chunked")
        self.writer.write(b"\r\n".join(head) + b"\r\n\r\n")
        await self.writer.drain()

    async def send(self, data: bytes, *, last: bool, trailers: Sequence[tuple[bytes, bytes]] = ()) -> None:
        self._sent = last
        if self._chunked:
            data = b"%x\r\n%b\r\n" % (len(data), data) if data else b""
            data += b"0\r\n%b\r\n" % b"".join(b"%b: %b\r\n" % item for item in trailers) if last else b""
        if data:
            self.writer.write(data)
            await self.writer.drain()

    async def events(self, inform: Inform | None = None) -> AsyncIterator[tuple[str, Any]]:
        """`head` with status and headers, then `body` with bytes, then `end` with trailers. Raises Reset."""
        ended = False
        while not ended:
            data = await self.reader.read(PART)
            try:
                if data:
                    self.responded = True
                    self._feed(data)
                elif self._until_close:
                    self._closing = True
                    self._events.append(("end", []))
                else:
                    raise Reset
            except httptools.HttpParserError as error:
                raise Reset from error
            events, self._events = self._events, []
            for event in events:
                ended = self._finished = event[0] == "end"
                if event[0] != "interim":
                    yield event
                elif inform:
                    await inform(*event[1])

    def _feed(self, data: bytes) -> None:
        """Parse headers line by line, to stop where they end: httptools cannot be told that no body follows."""
        start = 0
        while start < len(data) and not self._ended:
            end = len(data) if self._final else (data.find(b"\n", start) + 1 or len(data))
            try:
                self._parser.feed_data(data[start:end])
            except httptools.HttpParserUpgrade:
                self.upgraded = data[end:]
            start = end
            if self._interim:
                # The framing and Connection headers of a 1xx response must not affect the next response.
                self._parser = httptools.HttpResponseParser(self)
                self._interim = False
        self._closing |= start < len(data)

    def close(self) -> None:
        self.writer.close()

    # - httptools calls these -

    _until_close = False

    def on_message_begin(self) -> None:
        self._closing |= self._ended  # a second response to one request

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
            self._closing |= status == 101 or not self._parser.should_keep_alive()
            # Some apps send a body after all, which would be read as the next response.
            self._closing |= self._method == b"HEAD" or (status in BODYLESS_STATUSES and not self._until_close)
            if is_bodyless(self._method, status):
                self.on_message_complete()
        else:
            self._interim = True
            self._events.append(("interim", (status, headers)))

    def on_body(self, data: bytes) -> None:
        self._events.append(("body", data))

    def on_message_complete(self) -> None:
        if self._final and not self._ended:
            self._ended = True
            self._events.append(("end", self._headers))


class Http2(_Upstream):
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
        self._next_request(body=body)
        if not self.reused:
            self._h2.initiate_connection()
        self._stream = self._h2.get_next_available_stream_id()
        rest = [(name, value) for name, value in headers if name != b"host"]
        self._h2.send_headers(self._stream, [*pseudo, *rest], end_stream=not body)
        await self._flush()

    async def send(self, data: bytes, *, last: bool, trailers: Sequence[tuple[bytes, bytes]] = ()) -> None:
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
            if trailers:
                self._h2.send_headers(self._stream, trailers, end_stream=True)
            else:
                self._h2.end_stream(self._stream)
            self._sent = True
            await self._flush()

    async def events(self, inform: Inform | None = None) -> AsyncIterator[tuple[str, Any]]:
        """As those of `Http1`."""
        trailers: Headers = []
        status = 0
        while True:
            # One frame at a time: h2 rejects the empty DATA frame that may end a 304 with a Content-Length,
            # and drops the events of all frames passed along with it.
            for event in self._h2.receive_data(await self._read_frame()):
                if isinstance(event, h2.events.InformationalResponseReceived) and inform:
                    await inform(int(event.headers[0][1]), list(event.headers[1:]))
                elif isinstance(event, h2.events.ResponseReceived):
                    self.responded = True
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
                    self._finished = True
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
