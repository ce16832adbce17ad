"""Who may reach an app, and which credentials the app must not see. Pure.

The fallback proxy and the cluster's gateway call `decide`. `local/envoy/filter.lua` makes the same decision inside
Envoy, where it works without a server; tests/dataplane/test_decision.py runs one table of cases against both.
The exception for CORS preflights is in `local/envoy/preflight.lua` alone, because it also filters the response.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from urllib.parse import quote, unquote_to_bytes

import msgspec

from wingbeat.apps.local.forward_auth import APP_COOKIE, SERVER_COOKIES, AuthResponse
from wingbeat.apps.local.wording import (
    KEY_COOKIE,
    KEY_HEADER,
    KEY_NEEDED,
    KEY_PAGE,
    NOT_BY_PATH,
    OTHER_ORIGIN,
    READABLE_ANYWHERE,
)
from wingbeat.execution.credentials import NO_CALLER
from wingbeat.network.host_names import LOOPBACK, host_name, origin_refusal

Headers = list[tuple[bytes, bytes]]
"""With lowercase names."""
_APP, _KEY = f"{APP_COOKIE}=".encode(), f"{KEY_COOKIE}=".encode()
_KEY_HEADER = KEY_HEADER.encode()
_SERVER_CREDENTIAL = re.compile(rb"wb[a-z]_\S+")


class Admit(msgspec.Struct, frozen=True):
    headers: Headers
    """The request's headers without Wingbeat's credentials."""
    user: str = ""
    """The name of the app key or the owner; empty for an app that needs none."""


class CheckLogin(msgspec.Struct, frozen=True):
    """There is no valid app key. Forward `headers` only if the server accepts `bearer` or `session`."""

    headers: Headers
    bearer: str
    session: str


class Visit(msgspec.Struct, frozen=True, kw_only=True):
    """What the ingress of one machine knows of a request, besides its headers."""

    method: str
    host: str
    target: str
    """The path and query."""
    owner: str = ""
    """The owner's name, if the request comes directly from them and they need no key."""
    browser_host: str | None = None
    """Set if the request names the app by a path that is closed to browsers: the app's own host name, if it has one."""


def decide(
    headers: Headers,
    keys: Mapping[str, str] | None,
    *,
    logins: bool,
    encrypted: bool,
    prefix: str = "",
    visit: Visit | None = None,
) -> Admit | CheckLogin | AuthResponse:
    """`keys` maps the app's keys to their names, and is None if it needs no authentication. `logins` says whether the
    server has users. `prefix` is the path that the app is served under. An `AuthResponse` goes to the client."""
    beside = b",".join(value for name, value in headers if name == _KEY_HEADER)
    headers = _without(headers, _KEY_HEADER)
    if keys is None and not logins:
        return Admit(headers)
    sent = dict(headers)
    presented = _bearer(headers)
    headers, remembered = _take_cookies(headers, _KEY)
    session = bearer = ""
    if logins:
        headers, session = take_session(headers)
        headers, bearer = take_bearer(headers)
        if _SERVER_CREDENTIAL.fullmatch(beside):
            bearer = beside.decode("latin-1")
    if keys is None:
        return Admit(headers)
    shared_origin = visit is not None and visit.browser_host is not None
    # Comparing digests keeps the time of a lookup independent of the keys.
    names = {_digest(key.encode()): name for key, name in keys.items()}
    if _digest(presented) in names:
        headers = _without(headers, b"authorization")
    if _digest(beside) in names:
        presented = beside
    if name := names.get(_digest(presented)):
        if b"x-wingbeat-remember" in sent:
            if shared_origin:
                return _refusal(403, NOT_BY_PATH)
            cookie = f"{KEY_COOKIE}={quote(presented, safe='')}; Path={prefix}/; HttpOnly; SameSite=Lax"
            return AuthResponse(204, headers={"set-cookie": cookie + "; Secure" * encrypted})
        return Admit(headers, name)
    foreign = visit is not None and bool(origin_refusal(headers, visit.host.lower(), visit.method))
    # A browser sends one cookie for each matching path, and any of them may be stale.
    for value in () if shared_origin or foreign else remembered:
        if name := names.get(_digest(unquote_to_bytes(value))):
            return Admit(headers, name)
    if visit is not None and not beside and not _SERVER_CREDENTIAL.fullmatch(presented):  # A wrong key stays wrong.
        if shared_origin:
            if decision := _by_path(headers, visit, prefix, encrypted):
                return decision
        elif visit.owner:
            return _refusal(403, OTHER_ORIGIN) if foreign else Admit(headers, visit.owner)
    if logins:
        return CheckLogin(headers, bearer, "" if shared_origin else session)
    if b"text/html" not in sent.get(b"accept", b""):
        return _refusal(401, KEY_NEEDED)
    refusal = {"www-authenticate": "Bearer", "cache-control": "no-store", "content-type": "text/html; charset=utf-8"}
    return AuthResponse(401, KEY_PAGE, refusal)


def _by_path(headers: Headers, visit: Visit, prefix: str, encrypted: bool) -> Admit | AuthResponse | None:
    """For a request without a key, which a page of any app may have sent. None if it is another user's program."""
    sent = dict(headers)
    on_loopback = host_name(visit.host) in LOOPBACK  # At other names, a browser may send neither of these headers.
    from_browser = b"origin" in sent or b"sec-fetch-site" in sent
    if visit.owner and on_loopback and not from_browser:
        return Admit(headers, visit.owner)
    page, own = b"text/html" in sent.get(b"accept", b""), visit.browser_host or ""
    if page and visit.method == "GET" and own and (on_loopback or not own.endswith(".localhost")):
        port = "".join(re.findall(r":[0-9]+\Z", visit.host))
        location = f"http{'s' * encrypted}://{own}{port}{visit.target.removeprefix(prefix)}"
        return AuthResponse(307, headers={"location": location, "cache-control": "no-store"})
    return _refusal(401, NOT_BY_PATH) if page or from_browser else None


def _refusal(status: int, text: str) -> AuthResponse:
    challenge = {"www-authenticate": "Bearer"} if status == 401 else {}
    headers = {"cache-control": "no-store", "content-type": "text/plain"}
    return AuthResponse(status, text, headers | challenge | READABLE_ANYWHERE)


def with_caller(headers: Headers, token: str, host: str) -> Headers:
    """For an admitted request to an app that acts as its caller. Without a `token`, it gets a stand-in, unless it has
    a credential of its own or comes from another site's page."""
    sent = dict(headers)
    foreign = b"origin" in sent and sent[b"origin"].decode("latin-1").partition("://")[2] != host
    if not token and (foreign or b"authorization" in sent):
        return headers
    return [*_without(headers, b"authorization"), (b"authorization", f"Bearer {token or NO_CALLER}".encode())]


def with_cookie(headers: Headers, cookie: str) -> Headers:
    """`cookie` replaces those of the client."""
    return [*_without(headers, b"cookie"), (b"cookie", cookie.encode())] if cookie else headers


def take_session(headers: Headers) -> tuple[Headers, str]:
    """The request headers without the server's cookies, and the app session among those."""
    headers, sessions = _take_cookies(headers, _APP)
    headers, _ = _take_cookies(headers, SERVER_COOKIES.encode())
    return headers, sessions[0].strip().decode("latin-1") if sessions else ""


def take_bearer(headers: Headers) -> tuple[Headers, str]:
    """The same for a credential of the server. An app's own bearer token stays."""
    token = _bearer(headers)
    if not _SERVER_CREDENTIAL.fullmatch(token):
        return headers, ""
    return _without(headers, b"authorization"), token.decode("latin-1")


def _bearer(headers: Headers) -> bytes:
    joined = b",".join(value for name, value in headers if name == b"authorization")
    found = re.fullmatch(rb"(?i:bearer) +(\S+)", joined)
    return found[1] if found else b""


def _take_cookies(headers: Headers, start: bytes) -> tuple[Headers, list[bytes]]:
    """The headers without the cookies that begin with `start`, and the remainder of each."""
    cookies = [part.strip() for name, value in headers if name == b"cookie" for part in value.split(b";")]
    others = b"; ".join(part for part in cookies if part and not part.startswith(start))
    taken = [part.removeprefix(start) for part in cookies if part.startswith(start)]
    return _without(headers, b"cookie") + ([(b"cookie", others)] if others else []), taken


def _without(headers: Headers, name: bytes) -> Headers:
    return [item for item in headers if item[0] != name]


def _digest(key: bytes) -> bytes:
    return hashlib.sha256(key).digest()
