"""Admits the server's users to apps with `requires_auth`. They need the viewer role in the app's project.

Programs send their bearer token. A browser is redirected to the web UI and back with a short-lived ticket, which it
exchanges for a cookie. That cookie opens only this app, and ends with the web UI's session.
"""

from __future__ import annotations

import html
import re
import secrets
import time
from typing import Any
from urllib.parse import urlsplit

import msgspec

from wingbeat.apps.editors import Editors
from wingbeat.apps.local.dataplane import Ingress
from wingbeat.apps.local.forward_auth import APP_COOKIE, CALLER_TOKEN, AuthRequest, AuthResponse
from wingbeat.apps.local.wording import KEY_PAGE, READABLE_ANYWHERE
from wingbeat.auth import Denied, Principal, Role, Unauthenticated
from wingbeat.auth.authenticator import Credentials
from wingbeat.auth.delegation import Delegation
from wingbeat.auth.sessions import SESSION_COOKIE, Sessions
from wingbeat.auth.users import KEY_PREFIX, digest, key_id
from wingbeat.execution.credentials import sign, verify
from wingbeat.server.access.connection import current_client
from wingbeat.server.access.guard import REFUSALS, Guard
from wingbeat.server.api.site import onward_page
from wingbeat.server.web.asgi import Receive, Scope, Send
from wingbeat.server.web.gate import is_loopback
from wingbeat.server.web.responses import text_response

PATH = "/app-login"
CALLBACK = "/.wingbeat/login?"
REQUEST_SECONDS, TICKET_SECONDS = 3600, 60


class AppLogin:
    """`url` is the server's public URL. As an ASGI application, it serves `PATH` to authenticated users."""

    def __init__(
        self,
        url: str,
        guard: Guard,
        sessions: Sessions,
        signing_key: bytes,
        delegation: Delegation | None = None,
        editors: Editors | None = None,
    ) -> None:
        self._delegation, self._editors = delegation, editors
        self._url, self._guard, self._sessions, self._key = url, guard, sessions, signing_key

    async def check(
        self,
        ingress: Ingress,
        request: AuthRequest,
        *,
        tls_options: str = "--apps-certificate or --apps-trusted-proxies",
    ) -> AuthResponse:
        """Decide on a request that has no valid app key. `tls_options` are the settings that give apps TLS."""
        try:
            if request.scheme != "https" and not is_loopback(request.client):
                refusal = f"use an app key: logins need TLS, from {tls_options}"
                return _challenge(request, refusal, "", "")
            if request.target.startswith(callback := request.prefix + CALLBACK):
                return self._set_cookie(request, request.target.removeprefix(callback))
            principal, session = await self._principal(request)
            principal.require(Role.VIEWER, project := request.app.partition("/")[0], f"the app {request.app}")
            if self._editors:
                await self._editors.authorize(request.app, principal)
        except Unauthenticated as error:
            # Until the login, the cookie holds a nonce, which ties the ticket to this browser.
            nonce = request.session if re.fullmatch("[0-9a-f]{32}", request.session) else secrets.token_hex(16)
            return _challenge(request, str(error), self._login_url(ingress, request, nonce), nonce)
        except tuple(REFUSALS) as error:
            status = next(s for kind, (s, _) in REFUSALS.items() if isinstance(error, kind))
            return AuthResponse(status, f"{error}\n", READABLE_ANYWHERE)
        headers = {"x-flyte-user": principal.name}
        if request.delegate and self._delegation:
            headers[CALLER_TOKEN] = self._delegation.issue(principal, project, request.bearer, session)
        return AuthResponse(200, headers=headers)

    async def _principal(self, request: AuthRequest) -> tuple[Principal, str]:
        """The caller and, for a browser, the digest of its session."""
        # App keys have the same prefix. A stale one must not count as a failed login.
        if request.bearer and (key_id(request.bearer) or not request.bearer.startswith(KEY_PREFIX)):
            return await self._guard.authenticate(Credentials(request.bearer, address=request.client)), ""
        match self._open("session", request.session):
            case [request.app, session]:
                # SameSite does not separate apps, which share a parent domain.
                if request.origin and request.origin.partition("://")[2].lower() != request.host.lower():
                    raise Denied("a page of another origin cannot use this login")
                return await self._sessions.principal(session), session
        raise Unauthenticated("this app needs a user's key or an app key, sent as `Authorization: Bearer KEY`")

    def _login_url(self, ingress: Ingress, request: AuthRequest, nonce: str) -> str:
        """Empty unless the ticket would return to our proxy, which also answers to any port and IP address in Host."""
        if request.prefix and not ingress.path_logins:
            return ""  # By path, all apps would share one origin.
        public = urlsplit(self._url)
        found = re.fullmatch(r"([-a-z0-9.]+|\[[0-9a-f:]+\])(?::([0-9]{1,5}))?", request.host.lower())
        if found is None or (found[2] and int(found[2]) not in (ingress.port, public.port)):
            return ""
        if re.fullmatch(r"[0-9.]+|\[.*", found[1]) and found[1].strip("[]") not in (
            public.hostname,
            "127.0.0.1",
            "::1",
        ):
            return ""
        base = f"{request.scheme}://{found[0]}{request.prefix}"
        target = request.target if re.fullmatch(r"/(?![/\\])[!-~]{0,1000}", request.target) else f"{request.prefix}/"
        return f"{self._url}{PATH}?{self._seal('request', REQUEST_SECONDS, request.app, base, target, digest(nonce))}"

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        answer = text_response("this link has expired; open the app again in your browser\n", 400)
        cookie = current_client.get().credentials.cookies.get(SESSION_COOKIE)
        match self._open("request", scope["query_string"].decode("latin-1")):
            case [app, base, target, browser] if cookie:
                url = base + CALLBACK + self._seal("ticket", TICKET_SECONDS, app, digest(cookie), target, browser)
                answer = onward_page(url)
        await answer.send(send)

    def _set_cookie(self, request: AuthRequest, ticket: str) -> AuthResponse:
        match self._open("ticket", ticket):
            case [request.app, session, target, browser] if browser == digest(request.session):
                value = self._seal("session", self._sessions.seconds, request.app, session)
                return AuthResponse(303, headers={"location": target, **_cookie(request, value)})
        raise Denied("this login link has expired; open the app again")

    def _seal(self, kind: str, seconds: int, *fields: str) -> str:
        return sign(self._key, f"{kind}_", msgspec.json.encode((int(time.time()) + seconds, *fields)))

    def _open(self, kind: str, token: str) -> list[Any]:
        """The fields; empty if the token is forged, of another kind or expired."""
        expires, *fields = msgspec.json.decode(verify(self._key, f"{kind}_", token) or b"[0]")
        return fields if time.time() < expires else []


def _cookie(request: AuthRequest, value: str) -> dict[str, str]:
    secure = "; Secure" if request.scheme == "https" else ""
    return {"set-cookie": f"{APP_COOKIE}={value}; Path={request.prefix}/; HttpOnly; SameSite=Lax{secure}"}


def _challenge(request: AuthRequest, reason: str, login: str, nonce: str) -> AuthResponse:
    headers = {"www-authenticate": "Bearer"}
    if "text/html" not in request.accept or not (login or request.keys):
        return AuthResponse(401, f"{reason}\n", headers | READABLE_ANYWHERE)
    if not request.keys:
        return AuthResponse(303, headers={"location": login, **_cookie(request, nonce)})
    headers |= _cookie(request, nonce)
    link = f'<a href="{html.escape(login)}" onclick="this.hash = location.hash">Or log in with Wingbeat</a>'
    return AuthResponse(401, KEY_PAGE + (link if login else ""), headers | {"content-type": "text/html; charset=utf-8"})
