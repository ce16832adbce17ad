"""Keep-alive HTTP/1.1 connections for writes to an API server at an IP address, which is how a pod reaches it.

A controller sends five small writes per action, and these connections cost less CPU per request than aiohttp's.
Everything else (DNS, proxies, redirects, compression, streams) stays with aiohttp.
"""

from __future__ import annotations

import asyncio
import ipaddress
import re
import ssl
import time
from collections.abc import Mapping, Sequence
from typing import NamedTuple, cast
from urllib.parse import urlsplit

import httptools

from wingbeat.kubernetes.credentials import Credentials

CONNECT_SECONDS = 10.0
_PLAIN_PATH = re.compile(r"(?:/[a-z0-9][-a-z0-9.]*)+")


class Response(NamedTuple):
    status: int
    body: bytes
    retry_after: str
    warnings: Sequence[str] = ()


class _Connection(asyncio.Protocol):
    """Carries one request at a time. The `on_` methods are the parser's callbacks."""

    transport: asyncio.Transport

    def __init__(self) -> None:
        self._parser = httptools.HttpResponseParser(self)
        self._response: asyncio.Future[Response] | None = None
        self._body: list[bytes] = []
        self._retry_after = ""
        self._warnings: list[str] = []
        self.idle_since = 0.0

    def send(self, request: bytes) -> asyncio.Future[Response]:
        self._response = asyncio.get_running_loop().create_future()
        self.transport.write(request)
        return self._response

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._fail(str(exc or "the server closed the connection"))

    def data_received(self, data: bytes) -> None:
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            self._fail(f"invalid HTTP response: {error}")

    def on_message_begin(self) -> None:
        self._body, self._retry_after, self._warnings = [], "", []
        if self._response is None or self._response.done():  # It must not pass for the next request's response.
            self.transport.abort()

    def on_header(self, name: bytes, value: bytes) -> None:
        if name.lower() == b"retry-after":
            self._retry_after = value.decode("latin-1")
        elif name.lower() == b"warning":
            self._warnings.append(value.decode(errors="replace"))

    def on_body(self, body: bytes) -> None:
        self._body.append(body)

    def on_message_complete(self) -> None:
        status = self._parser.get_status_code()
        if status < 200 or self._response is None or self._response.done():
            return
        self._response.set_result(Response(status, b"".join(self._body), self._retry_after, self._warnings))
        self._body = []
        if not self._parser.should_keep_alive():
            self.transport.abort()

    def _fail(self, reason: str) -> None:
        self.transport.abort()
        if self._response is not None and not self._response.done():
            self._response.set_exception(ConnectionError(reason))


class DirectPool:
    """The caller limits the number of concurrent requests and their duration."""

    def __init__(self, credentials: Credentials, headers: Mapping[str, str], keepalive_seconds: float) -> None:
        self._url = url = urlsplit(credentials.server)
        self._tls = (credentials.tls or ssl.create_default_context()) if url.scheme == "https" else None
        self._server_name = credentials.request_options["server_hostname"] if self._tls else None
        self._head = _lines({"Host": url.netloc, **headers})
        self._keepalive_seconds = keepalive_seconds
        self._usable = _is_address(credentials.server) and not credentials.request_options["proxy"]
        self._idle: list[_Connection] = []
        self._closed = False

    def serves(self, method: str, path: str) -> bool:
        """Other methods are left to aiohttp, which repeats them if a reused connection turns out to be closed."""
        return self._usable and method in ("POST", "PATCH") and _PLAIN_PATH.fullmatch(path) is not None

    async def request(self, method: str, path: str, headers: Mapping[str, str], body: bytes) -> Response:
        """Raises OSError, after which the outcome of the write is unknown."""
        head = f"{method} {path} HTTP/1.1\r\n{self._head}{_lines(headers)}Content-Length: {len(body)}\r\n\r\n"
        connection = self._take() or await self._connect()
        try:
            response = await connection.send(head.encode() + body)
        except BaseException:
            connection.transport.abort()
            raise
        connection.idle_since = time.monotonic()
        self._idle.append(connection)
        if self._closed:
            self.close()
        return response

    def close(self) -> None:
        self._closed = True
        while self._idle:
            self._idle.pop().transport.abort()

    def _take(self) -> _Connection | None:
        while self._idle:
            connection = self._idle.pop()
            fresh = time.monotonic() - connection.idle_since < self._keepalive_seconds
            if fresh and not connection.transport.is_closing():
                return connection
            connection.transport.abort()
        return None

    async def _connect(self) -> _Connection:
        host, port = self._url.hostname or "", self._url.port or (443 if self._tls else 80)
        try:
            async with asyncio.timeout(CONNECT_SECONDS):
                _, connection = await asyncio.get_running_loop().create_connection(
                    _Connection, host, port, ssl=self._tls, server_hostname=self._server_name
                )
        except TimeoutError as error:
            raise ConnectionError(f"no connection within {CONNECT_SECONDS:g} s") from error
        return connection


def _is_address(server: str) -> bool:
    """Whether the URL has only a scheme, an IP address and perhaps a port."""
    url = urlsplit(server)
    try:
        ipaddress.ip_address(url.hostname or "")
        plain = url.port != 0 and url.username is None
    except ValueError:
        return False
    return plain and server in (f"https://{url.netloc}", f"http://{url.netloc}")


def _lines(headers: Mapping[str, str]) -> str:
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    if not lines.count("\n") == lines.count("\r") == len(headers):
        raise ValueError("a header for the API server contains a line break; check the kubeconfig's user")
    return lines
