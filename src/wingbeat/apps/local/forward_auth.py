"""How the app proxies ask the server who a request is from: HTTP/1.1 over a Unix socket, without the request's body.

A 200 admits the request as the user in `x-flyte-user`. Any other response goes to the client.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import h11
import msgspec

from wingbeat.apps.local import unix_http

SOCKET = "auth.sock"
TIMEOUT = 10
CALLER_TOKEN = "x-wingbeat-caller-token"
APP_COOKIE = "wingbeat-app-session"
SERVER_COOKIES = "__Host-wingbeat-"
"""The prefix of the web UI's cookies. Browsers send them to every port of a host, so the proxies remove them."""
UNAVAILABLE = "The Wingbeat server is not available to check your login. Try again, or use an app key.\n"


class AuthRequest(msgspec.Struct, frozen=True, rename=lambda name: f"x-auth-{name}"):
    """Each field is a header, which `filter.lua` writes too."""

    app: str
    """PROJECT/DOMAIN/NAME."""
    scheme: str
    client: str
    host: str = ""
    target: str = ""
    """The path and query."""
    prefix: str = ""
    bearer: str = ""
    session: str = ""
    """The value of `APP_COOKIE`."""
    accept: str = ""
    origin: str = ""
    keys: str = ""
    """Not empty if the app has API keys."""
    delegate: str = ""
    """Not empty if the app acts as its caller. A 200 then has the header `CALLER_TOKEN`."""


class AuthResponse(msgspec.Struct, frozen=True):
    status: int
    text: str = ""
    headers: dict[str, str] = {}


@contextlib.asynccontextmanager
async def listening(path: Path, check: Callable[[AuthRequest], Awaitable[AuthResponse]]) -> AsyncIterator[None]:
    """The server's end."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        http = h11.Connection(h11.SERVER, max_incomplete_event_size=2**17)
        with contextlib.closing(writer), contextlib.suppress(OSError, h11.ProtocolError):
            _, headers, _ = await unix_http.receive(http, reader)
            response = await check(msgspec.convert(headers, AuthRequest))
            more = {"content-type": "text/plain", "cache-control": "no-store", "connection": "close"}
            head = h11.Response(status_code=response.status, headers=[*(more | response.headers).items()])
            writer.writelines(
                [http.send(head), http.send(h11.Data(response.text.encode()))] if response.text else [http.send(head)]
            )
            writer.write(http.send(h11.EndOfMessage()))

    path.unlink(missing_ok=True)
    with contextlib.closing(await asyncio.start_unix_server(answer, str(path), backlog=4096)):
        yield


async def ask(path: str, request: AuthRequest) -> AuthResponse:
    """The fallback proxy's end."""
    fields = [(name.encode(), value.encode("latin-1")) for name, value in msgspec.to_builtins(request).items()]
    try:
        async with asyncio.timeout(TIMEOUT):
            status, headers, text = await unix_http.request(path, "GET", "/", fields)
    except (OSError, h11.ProtocolError):
        return AuthResponse(503, UNAVAILABLE)
    return AuthResponse(status, text, headers)
