"""The HTTP/1 server of the fallback proxy.

A general ASGI server will not do: it answers `Expect` itself, and hides trailers, interim responses and the exact
request target.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from http.client import responses
from typing import Any

import h11

from wingbeat.apps.local.proxy.application import Application, Scope, tokens
from wingbeat.apps.local.proxy.upstream import PART, Headers

MAX_HEAD = 64 * 1024
IDLE_SECONDS = 3600.0
DRAIN_SECONDS = 300.0
"""For the rest of an upload whose response has been sent."""


class Http1Server:
    """Serves one connection. With `require_tls`, an unencrypted request is redirected."""

    def __init__(
        self, application: Application, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, require_tls: bool
    ) -> None:
        self._application = application
        self._reader, self._writer = reader, writer
        self._encrypted = writer.get_extra_info("ssl_object") is not None
        self._redirect = require_tls and not self._encrypted
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=MAX_HEAD)
        self._receiving: asyncio.Task[Any] | None = None
        self._trailers = self._chunked = False

    async def run(self) -> None:
        with contextlib.closing(self._writer), contextlib.suppress(OSError, h11.ProtocolError):
            try:
                while await self._serve_request():
                    pass
            except h11.RemoteProtocolError as error:
                await self._refuse(error.error_status_hint)

    async def _serve_request(self) -> bool:
        """Returns whether another request may follow."""
        request = await self._read_request()
        if not isinstance(request, h11.Request):
            return False
        scope = self._scope(request)
        if self._redirect:
            host = dict(scope["headers"])[b"host"].removesuffix(b":443")
            await self._refuse(308, (b"location", b"https://" + host + scope["raw_path"] + scope["query"]))
        else:
            try:
                await self._application(scope, self._receive, self._send)
            finally:
                await self._stop_receiving()
        if self._http.their_state is h11.ERROR:
            await self._refuse(400)
        elif self._http.our_state in (h11.DONE, h11.MUST_CLOSE):
            if self._http.our_state is h11.MUST_CLOSE and self._writer.can_write_eof():
                self._writer.write_eof()
            # Closing with unread data resets the connection, and the client may never see the response.
            async with asyncio.timeout(DRAIN_SECONDS):
                while self._http.their_state is h11.SEND_BODY:
                    await self._next_event()
        return self._http.our_state is self._http.their_state is h11.DONE

    async def _read_request(self) -> object:
        async with asyncio.timeout(IDLE_SECONDS):
            # Empty lines may precede a request. h11 rejects them, so each request gets a new parser.
            data = self._http.trailing_data[0]
            while not (data := data.lstrip(b"\r\n")):
                if not (data := await self._reader.read(PART)):
                    return None
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=MAX_HEAD)
        self._http.receive_data(data)
        try:
            async with asyncio.timeout(self._application.header_timeout):
                return await self._next_event()
        except TimeoutError:
            raise h11.RemoteProtocolError("headers took too long", 408) from None

    async def _next_event(self) -> object:
        while (event := self._http.next_event()) is h11.NEED_DATA:
            self._http.receive_data(await self._reader.read(PART))
        return event

    def _scope(self, request: h11.Request) -> Scope:
        _validate(request)
        headers, target = list(request.headers), request.target
        host = dict(headers).get(b"host", b"localhost")
        if absolute := re.fullmatch(rb"(?i:https?)://([^/?@]+)([/?].*|)", target):
            host, target = absolute[1], b"/" + absolute[2].removeprefix(b"/")
        elif not target.startswith(b"/") and target != b"*":
            raise h11.RemoteProtocolError("invalid request target")
        path, mark, query = target.partition(b"?")
        scope: Scope = {
            "type": "http",
            "http_version": request.http_version.decode(),
            "method": request.method.decode(),
            "scheme": "https" if self._encrypted else "http",
            "raw_path": path,
            "query_string": query,
            "query": mark + query,
            "headers": [(b"host", host), *(item for item in headers if item[0] != b"host")],
            "client": self._writer.get_extra_info("peername"),
            "inform": self._inform,
        }
        # After an upgrade to HTTP/2, requests would reach the app unchecked.
        protocols = tokens(headers, b"upgrade") - {b"h2c", b"h2"}
        if protocols and b"upgrade" in tokens(headers, b"connection"):
            scope["upgrade"] = [(b"connection", b"Upgrade"), (b"upgrade", b", ".join(sorted(protocols)))]
            scope["splice"] = self._splice
        return scope

    async def _receive(self) -> dict[str, Any]:
        self._receiving = asyncio.current_task()
        with contextlib.suppress(OSError, h11.RemoteProtocolError):
            if self._http.their_state is h11.SEND_BODY:
                event = await self._next_event()
                if isinstance(event, h11.Data):
                    return {"type": "http.request", "body": bytes(event.data), "more_body": True}
                if isinstance(event, h11.EndOfMessage):
                    return {"type": "http.request", "trailers": list(event.headers)}
            # Wait for a disconnect, keeping a bounded amount of pipelined data.
            while len(self._http.trailing_data[0]) < MAX_HEAD:
                if not (data := await self._reader.read(PART)):
                    break
                self._http.receive_data(data)
            else:
                await asyncio.shield(self._writer.wait_closed())
        return {"type": "http.disconnect"}

    async def _stop_receiving(self) -> None:
        """Take the reader back: the application calls `_receive` in a task that it leaves running."""
        if self._receiving is not None and self._receiving.cancel():
            await asyncio.wait([self._receiving])

    async def _send(self, message: dict[str, Any]) -> None:
        if self._http.our_state is h11.SWITCHED_PROTOCOL:
            return
        if message["type"] == "http.response.start":
            await self._start_response(message["status"], message["headers"])
            self._trailers = message.get("trailers", False)
        elif message["type"] == "http.response.trailers":
            await self._write(h11.EndOfMessage(headers=message["headers"] if self._chunked else []))
        else:
            if message["body"]:
                await self._write(h11.Data(message["body"]))
            if not message.get("more_body") and not self._trailers:
                await self._write(h11.EndOfMessage())

    async def _start_response(self, status: int, headers: Headers) -> None:
        if status >= 200 and self._http.they_are_waiting_for_100_continue:
            headers = [*headers, (b"connection", b"close")]  # The client may or may not send the body now.
        self._chunked = self._http.their_http_version == b"1.1" and b"content-length" not in dict(headers)
        kind = h11.Response if status >= 200 else h11.InformationalResponse
        await self._write(kind(status_code=status, headers=headers, reason=responses.get(status, "")))

    async def _inform(self, status: int, headers: Headers) -> None:
        if self._http.their_http_version == b"1.1":
            await self._start_response(status, headers)

    async def _refuse(self, status: int, *headers: tuple[bytes, bytes]) -> None:
        await self._start_response(status, [*headers, (b"content-length", b"0"), (b"connection", b"close")])
        await self._write(h11.EndOfMessage())

    async def _write(self, event: h11.Event) -> None:
        if data := self._http.send(event):
            self._writer.write(data)
            await self._writer.drain()

    async def _splice(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, early: bytes) -> None:
        """Join the client to a replica, which has already sent `early`, until either closes."""
        await self._stop_receiving()
        self._writer.write(early)
        writer.write(self._http.trailing_data[0])
        copies = [asyncio.create_task(_copy(*ends)) for ends in ((self._reader, writer), (reader, self._writer))]
        try:
            await asyncio.wait(copies, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for copy in copies:
                copy.cancel()
            await asyncio.wait(copies)


def _validate(request: h11.Request) -> None:
    """Reject what h11 tolerates but an app could read differently. Raises RemoteProtocolError."""
    if request.http_version not in (b"1.0", b"1.1"):
        raise h11.RemoteProtocolError("unsupported version", 505)
    if len(request.target) + sum(len(name) + len(value) for name, value in request.headers) > MAX_HEAD:
        raise h11.RemoteProtocolError("headers too large", 431)
    headers = dict(request.headers)
    if re.search(rb"[\s/@]", headers.get(b"host", b"")):
        raise h11.RemoteProtocolError("invalid host")
    length = headers.get(b"content-length", b"")
    if len(length) > 18 or (b"transfer-encoding" in headers and (length or request.http_version == b"1.0")):
        raise h11.RemoteProtocolError("ambiguous body length")


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError):
        while data := await reader.read(PART):
            writer.write(data)
            await writer.drain()
