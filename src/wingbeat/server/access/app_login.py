"""Admits the server's users to local apps with `requires_auth`. They need the viewer role in the app's project.

Programs send their bearer token. A browser is redirected to the web UI and back with a short-lived ticket, which it
exchanges for a cookie. That cookie opens only this app, and ends with the web UI's session.
"""

from __future__ import annotations

import html
import re
import time
from typing import Any
from urllib.parse import urlsplit

import msgspec

from wingbeat.apps.local.forward_auth import APP_COOKIE, AuthRequest, AuthResponse
from wingbeat.apps.local.wording import KEY_PAGE
from wingbeat.auth import Denied, Principal, Role, Unauthenticated
from wingbeat.auth.authenticator import Credentials
from wingbeat.auth.sessions import SESSION_COOKIE, Sessions
from wingbeat.auth.users import KEY_PREFIX, digest, key_id
from wingbeat.execution.credentials import sign, verify
from wingbeat.server.access.connection import current_client
from wingbeat.server.access.guard import REFUSALS, Guard
from wingbeat.server.pages.responses import Answer, text_answer
from wingbeat.server.web.asgi import TEXT, Receive, Scope, Send
from wingbeat.server.web.gate import is_loopback

PATH = "/app-login"
CALLBACK = "/.wingbeat/login?"
REQUEST_SECONDS, TICKET_SECONDS = 3600, 60


class AppLogin:
    """`url` is the server's public URL. As an ASGI application, it serves `PATH` to authenticated users."""

    def __init__(self, url: str, guard: Guard, sessions: Sessions, signing_key: bytes) -> None:
        self._url, self._guard, self._sessions, self._key = url, guard, sessions, signing_key

    async def check(self, port: int, request: AuthRequest) -> AuthResponse:
        """Decide on a request that has no valid app key. `port` is the apps' public port."""
        try:
            if request.scheme != "https" and not is_loopback(request.client):
                refusal = "this app needs an app key, because logins need TLS; see --apps-certificate"
                return _challenge(request, refusal, "")
            if request.target.startswith(callback := request.prefix + CALLBACK):
                return self._set_cookie(request, request.target.removeprefix(callback))
            principal = await self._principal(request)
            principal.require(Role.VIEWER, request.app.partition("/")[0], f"the app {request.app}")
        except Unauthenticated as error:
            return _challenge(request, str(error), self._login_url(port, request))
        except tuple(REFUSALS) as error:
            return AuthResponse(next(s for kind, (s, _) in REFUSALS.items() if isinstance(error, kind)), f"{error}\n")
        return AuthResponse(200, headers={"x-flyte-user": principal.name})

    async def _principal(self, request: AuthRequest) -> Principal:
        # App keys have the same prefix. A stale one must not count as a failed login.
        if request.bearer and (key_id(request.bearer) or not request.bearer.startswith(KEY_PREFIX)):
            return await self._guard.authenticate(Credentials(request.bearer, address=request.client))
        match self._open("session", request.session):
            case [request.app, session]:
                return await self._sessions.principal(session)
        raise Unauthenticated("this app needs a user's key or an app key, sent as `Authorization: Bearer KEY`")

    def _login_url(self, port: int, request: AuthRequest) -> str:
        """Empty unless the ticket would return to our proxy, which also answers to any port and IP address in Host."""
        public = urlsplit(self._url)
        found = re.fullmatch(r"([-a-z0-9.]+|\[[0-9a-f:]+\])(?::([0-9]{1,5}))?", request.host.lower())
        if found is None or (found[2] and int(found[2]) not in (port, public.port)):
            return ""
        if re.fullmatch(r"[0-9.]+|\[.*", found[1]) and found[1].strip("[]") not in (
            public.hostname,
            "127.0.0.1",
            "::1",
        ):
            return ""
        base = f"{request.scheme}://{found[0]}{request.prefix}"
        target = request.target if re.fullmatch(r"/(?![/\\])[!-~]{0,1000}", request.target) else f"{request.prefix}/"
        return f"{self._url}{PATH}?{self._seal('request', REQUEST_SECONDS, request.app, base, target)}"

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        answer = text_answer("this link has expired; open the app again in your browser\n", 400)
        cookie = current_client.get().credentials.cookies.get(SESSION_COOKIE)
        match self._open("request", scope["query_string"].decode("latin-1")):
            case [app, base, target] if cookie:
                url = base + CALLBACK + self._seal("ticket", TICKET_SECONDS, app, digest(cookie), target)
                answer = Answer(b"", TEXT, status=303, more=((b"location", url.encode()),))
        await answer.send(send)

    def _set_cookie(self, request: AuthRequest, ticket: str) -> AuthResponse:
        match self._open("ticket", ticket):
            case [request.app, session, target]:
                value = self._seal("session", self._sessions.seconds, request.app, session)
                cookie = f"{APP_COOKIE}={value}; Path={request.prefix}/; HttpOnly; SameSite=Lax"
                secure = "; Secure" if request.scheme == "https" else ""
                return AuthResponse(303, headers={"location": target, "set-cookie": cookie + secure})
        raise Denied("this login link has expired; open the app again")

    def _seal(self, kind: str, seconds: int, *fields: str) -> str:
        return sign(self._key, f"{kind}_", msgspec.json.encode((int(time.time()) + seconds, *fields)))

    def _open(self, kind: str, token: str) -> list[Any]:
        """The fields; empty if the token is forged, of another kind or expired."""
        expires, *fields = msgspec.json.decode(verify(self._key, f"{kind}_", token) or b"[0]")
        return fields if time.time() < expires else []


def _challenge(request: AuthRequest, reason: str, login: str) -> AuthResponse:
    headers = {"www-authenticate": "Bearer"}
    if "text/html" not in request.accept or not (login or request.keys):
        return AuthResponse(401, f"{reason}\n", headers)
    if not request.keys:
        return AuthResponse(303, headers={"location": login})
    link = f'<a href="{html.escape(login)}">Or log in with Wingbeat</a>' if login else ""
    return AuthResponse(401, KEY_PAGE + link, headers | {"content-type": "text/html; charset=utf-8"})
