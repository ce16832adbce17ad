"""Where a request comes from, and the credentials it carries."""

from __future__ import annotations

from contextvars import ContextVar
from functools import lru_cache

import msgspec

from wingbeat.auth.authenticator import Credentials
from wingbeat.auth.owner import OWNER_PREFIX
from wingbeat.execution.credentials import CALLER_PREFIX, NO_CALLER, PREFIX
from wingbeat.server.web.asgi import Scope
from wingbeat.server.web.gate import is_loopback

_is_loopback = lru_cache(maxsize=256)(is_loopback)


class Client(msgspec.Struct):
    credentials: Credentials
    host: str
    """The Host header."""
    private: bool
    """The request was encrypted or did not leave this machine."""
    internal: bool
    """A workload without TLS, or the owner on this machine. They get plain data URLs, so they need no SSL_CERT_FILE."""
    ended: Exception | None = None
    """Why the server is ending this request."""


current_client: ContextVar[Client] = ContextVar("client")


def forwarded_address(entries: list[str], hops: int) -> str:
    """The client in `X-Forwarded-For`, to which trusted proxies appended the last `hops` entries. Some add a port."""
    entry = entries[-min(hops, len(entries))].strip()[:64]
    if entry.startswith("["):
        return entry[1:].partition("]")[0]
    return entry.partition(":")[0] if entry.count(":") == 1 else entry


def read_client(scope: Scope, *, behind_proxy: bool, proxy_hops: int = 1) -> Client:
    """Removes a workload's token from the path in `scope`, so that it reaches no handler or log."""
    bearer = host = ""
    cookies: dict[str, str] = {}
    forwarded: list[str] = []
    peer = (scope.get("client") or ("",))[0]
    for name, value in scope["headers"]:
        if name == b"authorization":
            scheme, _, token = value.decode().partition(" ")
            if scheme.lower() == "bearer":
                bearer = token.strip()
        elif name == b"cookie":
            cookies.update(pair.strip().partition("=")[::2] for pair in value.decode().split(";"))
        elif name == b"host":
            host = value.decode()
        elif name == b"x-forwarded-for" and behind_proxy:
            forwarded += value.decode().split(",")
    address = forwarded_address(forwarded, proxy_hops) if forwarded else peer
    if scope["path"].startswith((f"/{PREFIX}", f"/{NO_CALLER}/")):
        own, _, rest = scope["path"][1:].partition("/")
        # An app that passes on its caller's credentials must never fall back to its own role.
        if not any(name in (b"authorization", b"cookie") for name, _ in scope["headers"]):
            bearer = own
        elif not bearer.startswith((CALLER_PREFIX, PREFIX)):
            bearer = NO_CALLER
        scope["path"], scope["raw_path"] = f"/{rest}", f"/{rest}".encode()
    encrypted = scope.get("scheme") == "https"
    local = _is_loopback(peer) or peer == (scope.get("server") or (None,))[0]
    owner_here = bearer.startswith(OWNER_PREFIX) and local and not behind_proxy
    return Client(
        Credentials(bearer, cookies, address),
        host,
        private=encrypted or behind_proxy or local,
        internal=not encrypted if bearer.startswith((PREFIX, CALLER_PREFIX)) else owner_here,
    )
