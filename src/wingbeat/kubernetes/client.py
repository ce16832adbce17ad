"""Requests to the API server: bytes in, bytes out, errors by cause."""

from __future__ import annotations

import asyncio
import contextlib
import random
import re
import socket
from collections.abc import AsyncGenerator, Mapping, MutableMapping
from typing import Any
from urllib.parse import urlencode

import aiohttp
import msgspec
import structlog

from wingbeat.kubernetes.credentials import Credentials, CredentialsError
from wingbeat.kubernetes.direct import DirectPool, Response

log = structlog.get_logger("wingbeat.kubernetes")

MERGE = "application/merge-patch+json"
STRATEGIC = "application/strategic-merge-patch+json"
JSON = "application/json"
STRICT = {"fieldValidation": "Strict"}
"""The query that makes the API server refuse unknown fields, which it would otherwise drop."""
IN_FLIGHT = 32
"""Concurrent requests, each on its own TLS connection. Watches and leases do not count."""
KEEPALIVE_SECONDS = 45.0
"""Below the usual idle timeout of load balancers. A handshake costs as much CPU as ten requests."""
TIMEOUT_SECONDS = 30.0
BUSY_TRIES = 6
"""How often a request is repeated that the server is too busy for; it says itself how long to wait."""
_LEASES = "/apis/coordination.k8s.io/"
_TOO_LARGE = re.compile(r"etcdserver: request is too large|ResourceExhausted desc = .*(send|received) message larger")
"""The API server passes these on from etcd and its client with status 500."""
_UNKNOWN_FIELD = re.compile(r'unknown field \\"([^"\\]+)')
_REPORTED_FIELDS = 1000
_TCP_KEEPALIVE = {"TCP_KEEPIDLE": 15, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}
"""A stream whose connection was dropped silently fails after 30 seconds."""


class Unreachable(Exception):
    """The API server did not respond, or is unavailable. A write may or may not have been applied."""


class ApiError(Exception):
    """The API server rejected the request. `reason` is the Kubernetes status reason, such as `AlreadyExists`."""

    def __init__(self, status: int, reason: str, message: str, causes: tuple[str, ...] = ()) -> None:
        super().__init__(message or f"{reason or 'refused'} (HTTP {status})")
        self.status = status
        self.reason = reason
        self.message = message
        self.causes = causes


class Resource(msgspec.Struct, frozen=True):
    """A kind of objects, e.g. `Resource("", "v1", "pods")`."""

    group: str
    version: str
    plural: str

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}" if self.group else self.version

    def path(self, namespace: str = "", name: str = "", subresource: str = "") -> str:
        """The path of the collection, or of one object of it. Without a namespace: all namespaces, or a kind that has
        none."""
        parts = [f"/apis/{self.group}/{self.version}" if self.group else f"/api/{self.version}"]
        if namespace:
            parts.append(f"namespaces/{namespace}")
        parts.append(self.plural)
        parts.extend(part for part in (name, subresource) if part)
        return "/".join(parts)


class _Status(msgspec.Struct):
    reason: str = ""
    message: str = ""
    code: int = 0
    details: dict[str, Any] | None = None


_status_decoder = msgspec.json.Decoder(_Status)


def api_error(status: int, body: bytes) -> ApiError:
    """The error that the server's answer tells of; foreign bodies (a proxy's page) are cut to a line."""
    try:
        told = _status_decoder.decode(body)
    except msgspec.MsgspecError:
        line = body.decode(errors="replace").strip().partition("\n")[0][:200]
        return ApiError(status, "", line)
    causes = tuple(str(cause.get("reason", "")) for cause in (told.details or {}).get("causes") or ())
    return ApiError(told.code or status, told.reason, told.message, causes)


class Client:
    """One connection pool to one API server. Use as an async context manager, or call `close`."""

    def __init__(self, credentials: Credentials, *, in_flight: int = IN_FLIGHT, agent: str = "wingbeat") -> None:
        self.credentials = credentials
        self._slots = asyncio.Semaphore(in_flight)
        self._headers = {"User-Agent": agent, "Accept": JSON}
        self._direct: DirectPool | None = None
        self._sessions: dict[bool, aiohttp.ClientSession] = {}
        self._dropped: set[str] = set()
        self.requests: dict[str, int] = {}
        """Requests sent, by method."""

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        if self._direct is not None:
            self._direct.close()
            self._direct = None
        while self._sessions:
            await self._sessions.popitem()[1].close()

    def _open(self, *, lease: bool = False) -> aiohttp.ClientSession:
        """Leases have their own pool, so that a repeated renewal gets a new connection and not another stale one."""
        if lease not in self._sessions:
            tls = self.credentials.tls
            connector = aiohttp.TCPConnector(
                limit=0, keepalive_timeout=KEEPALIVE_SECONDS, ssl=tls if tls is not None else True
            )
            self._sessions[lease] = aiohttp.ClientSession(
                connector=connector,
                cookie_jar=aiohttp.DummyCookieJar(),
                headers=self._headers,
                timeout=aiohttp.ClientTimeout(total=None, sock_connect=10),
            )
        return self._sessions[lease]

    async def apply(self, path: str, body: Mapping[str, Any], *, query: Mapping[str, str] | None = None) -> bytes:
        """Server-side apply, which takes over fields that others have set. Raises ApiError and Unreachable."""
        options = {"fieldManager": "wingbeat", "force": "true", **STRICT, **(query or {})}
        return await self.request("PATCH", path, query=options, body=body, content_type="application/apply-patch+yaml")

    async def request(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, str] | None = None,
        body: bytes | Mapping[str, Any] | None = None,
        content_type: str = JSON,
        timeout: float = TIMEOUT_SECONDS,
    ) -> bytes:
        """Send a request, and return the response body. Raises ApiError and Unreachable."""
        data = body if body is None or isinstance(body, bytes) else msgspec.json.encode(body)
        renewed = False
        tries = 0
        while True:
            status, answer, wait = await self._send(method, path, query, data, content_type, timeout)
            if status < 300:
                return answer
            if status == 401 and not renewed:
                renewed = True
                self.credentials.refused()
                continue
            if status == 429 and tries < BUSY_TRIES:
                tries += 1
                await asyncio.sleep(wait * (1 + random.random()))
                continue
            error = api_error(status, answer)
            if status == 500 and data is not None and _TOO_LARGE.search(error.message):
                raise ApiError(413, "RequestEntityTooLarge", error.message)
            if status >= 500 or status == 429:
                raise Unreachable(f"the API server is unavailable for {method} {path}: {error}") from error
            raise error

    async def _credentials(self, timeout: float = TIMEOUT_SECONDS) -> MutableMapping[str, str]:
        """As headers. Where there were some before, their source is only away for a moment: raises Unreachable."""
        try:
            return await self.credentials.headers(timeout)
        except TimeoutError as error:
            raise Unreachable(f"the credential plugin did not respond within {timeout:g} s") from error
        except CredentialsError as error:
            if not self.requests:
                raise
            raise Unreachable(str(error)) from error

    async def _send(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None,
        data: bytes | None,
        content_type: str,
        timeout: float,
    ) -> tuple[int, bytes, float]:
        headers = await self._credentials(timeout)
        if data is not None:
            headers["Content-Type"] = content_type
        # A lease renewal must not expire in the queue behind a burst of slow writes.
        async with contextlib.nullcontext() if path.startswith(_LEASES) else self._slots:
            self.requests[method] = self.requests.get(method, 0) + 1
            try:
                async with asyncio.timeout(timeout):
                    response = await self._exchange(method, path, query, data, headers)
                self._report_dropped_fields(path, response)
                return response.status, response.body, _seconds(response.retry_after)
            except TimeoutError as error:
                raise Unreachable(f"the API server did not respond to {method} {path} within {timeout:g} s") from error
            except (aiohttp.ClientError, OSError) as error:
                raise Unreachable(f"the API server {self.credentials.server} cannot be reached: {error}") from error

    def _report_dropped_fields(self, path: str, response: Response) -> None:
        """The API server accepts an object with misspelled keys, and names them only in a header."""
        for field in _UNKNOWN_FIELD.findall(" ".join(response.warnings)):
            if field not in self._dropped and len(self._dropped) < _REPORTED_FIELDS:
                self._dropped.add(field)
                log.warning("the API server dropped an unknown field; check its spelling", field=field, path=path)

    async def _exchange(
        self, method: str, path: str, query: Mapping[str, str] | None, data: bytes | None, headers: Mapping[str, str]
    ) -> Response:
        if self._direct is None:
            self._direct = DirectPool(self.credentials, self._headers, KEEPALIVE_SECONDS)
        if data is not None and (not query or query == STRICT) and self._direct.serves(method, path):
            direct = await self._direct.request(method, f"{path}?{urlencode(query)}" if query else path, headers, data)
            if not 300 <= direct.status < 400:
                return direct
        url, options = self.credentials.server + path, self.credentials.request_options
        session = self._open(lease=path.startswith(_LEASES))
        async with session.request(method, url, params=query, data=data, headers=headers, **options) as response:
            body, got = await response.read(), response.headers
            return Response(response.status, body, got.get("Retry-After", ""), got.getall("Warning", []))

    async def lines(self, path: str, query: Mapping[str, str], *, silence: float) -> AsyncGenerator[bytes, None]:
        """The lines of an answer that comes bit by bit, until the server ends it. Raises ApiError, and Unreachable,
        also when nothing came for `silence` seconds."""
        headers = await self._credentials()
        timeout = aiohttp.ClientTimeout(total=None, sock_connect=10, sock_read=silence)
        try:
            async with self._open().get(
                self.credentials.server + path,
                params=query,
                headers=headers,
                timeout=timeout,
                **self.credentials.request_options,
            ) as response:
                if response.status >= 300:
                    error = api_error(response.status, await response.read())
                    if response.status == 401:
                        self.credentials.refused()
                    if response.status >= 500 or response.status in (401, 429):
                        raise Unreachable(f"the API server is unavailable for {path}: {error}") from error
                    raise error
                _keep_alive(response)
                rest = b""
                async for chunk in response.content.iter_any():
                    *whole, rest = (rest + chunk).split(b"\n")
                    for line in whole:
                        if line:
                            yield line
                if rest and path.endswith("/log"):  # A process may end without a newline. A watch event may not.
                    yield rest
        except (aiohttp.ClientError, OSError, TimeoutError) as error:
            raise Unreachable(f"the connection to the API server was lost: {error or type(error).__name__}") from error


def _keep_alive(response: aiohttp.ClientResponse) -> None:
    transport = response.connection.transport if response.connection else None
    if transport is not None and (sock := transport.get_extra_info("socket")) is not None:
        with contextlib.suppress(OSError):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for name, value in _TCP_KEEPALIVE.items():
                if hasattr(socket, name):
                    sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def _seconds(text: str) -> float:
    try:
        return min(max(float(text), 0.05), 10.0)
    except ValueError:
        return 0.5
