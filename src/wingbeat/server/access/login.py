"""Browser login, with a key or through the identity provider. `Gate` rejects cross-site requests, which stops CSRF."""

from __future__ import annotations

import re
import secrets
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING
from urllib.parse import quote, urlsplit

import msgspec

from wingbeat.auth import Unauthenticated
from wingbeat.auth.authenticator import Credentials, LoginFailed
from wingbeat.auth.keys import KeyLogin
from wingbeat.auth.sessions import LOGGED_OUT, LOGOUT_COOKIE, SESSION_COOKIE, Sessions
from wingbeat.auth.throttle import Throttled
from wingbeat.auth.users import KEY_PREFIX, key_id
from wingbeat.database import DatabaseUnavailable
from wingbeat.execution.credentials import sign, verify
from wingbeat.server.access.connection import current_client
from wingbeat.server.access.oauth import CLI_REDIRECT
from wingbeat.server.api.site import login_page
from wingbeat.server.web.asgi import Scope
from wingbeat.server.web.markup import query
from wingbeat.server.web.responses import Request, Response, redirect, wants_html
from wingbeat.server.web.routing import status_of

if TYPE_CHECKING:
    from wingbeat.server.access.sso import SingleSignOn

PENDING_COOKIE = "__Host-wingbeat-login"
"""Ties a login at the identity provider to the browser that began it."""
PENDING_SECONDS = 900
EXPLAINED_SECONDS = 7 * 86400
"""How long a browser keeps the cookie of an expired session, so that the login page can say that it has expired."""
_STATUS: dict[type[Exception], int] = {Unauthenticated: 401, LoginFailed: 400, Throttled: 429, DatabaseUnavailable: 503}
Form = dict[str, str]


@dataclass
class Login:
    """`url` is the server's public URL, and `ended` is called after a logout.

    Each step takes the form or query, and the path to open after the login."""

    url: str
    keys: KeyLogin
    sessions: Sessions
    sso: SingleSignOn | None
    signing_key: bytes
    ended: Callable[[], None]

    def url_for(self, scope: Scope) -> str:
        """Where to send a request that has no valid credential. Empty unless a browser asks for a page."""
        if scope["method"] != "GET" or not wants_html(dict(scope["headers"])):
            return ""
        page = f"{quote(scope['path'])}?{scope['query_string'].decode('latin-1')}".removesuffix("?")
        # Browsers accept the session cookie only over TLS.
        return ("" if scope.get("scheme") == "https" else self.url) + "/login" + query(next=page)

    async def show(self, given: Form, target: str) -> Response:
        return login_page(target, sso=self.sso is not None, ended=await self._why_ended(given))

    async def _why_ended(self, given: Form) -> str:
        """The reason comes from the cookie and not from the URL, where any link could put words on this page."""
        cookies = current_client.get().credentials.cookies
        if SESSION_COOKIE not in cookies:
            return LOGGED_OUT if "ended" in given else ""
        try:
            await self.sessions.authenticate(Credentials(cookies=cookies))
        except Unauthenticated as error:
            return str(error)
        return ""

    async def with_key(self, given: Form, target: str) -> Response:
        key = given.get("key", "").strip("\ufeff \r\n")
        user = await self.keys.authenticate(Credentials(key, address=current_client.get().credentials.address))
        if user is None or not key_id(key):
            raise Unauthenticated(f"that is not a key; keys start with {KEY_PREFIX}")
        return self._logged_in(await self.sessions.start(user.name, key=key_id(key)), target)

    async def log_out(self, given: Form, target: str) -> Response:
        if token := current_client.get().credentials.cookies.get(SESSION_COOKIE):
            await self.sessions.end(token)
            self.ended()
        return redirect("/login", _cookie(SESSION_COOKIE, "", 0), _cookie(LOGOUT_COOKIE, "", 0))

    async def begin_cli(self, given: Form, target: str) -> Response:
        if self.sso is None:
            return await self.show(given, target)
        state, challenge = given.get("state", ""), given.get("code_challenge", "")
        return redirect(await self.sso.provider.authorization_url(CLI_REDIRECT, state, challenge))

    async def begin_sso(self, given: Form, target: str) -> Response:
        if self.sso is None:
            return await self.show(given, target)
        if urlsplit(f"//{current_client.get().host}").hostname != urlsplit(self.url).hostname and "moved" not in given:
            return redirect(f"{self.url}/login/sso{query(next=target, moved=1)}")  # The callback's host.
        state, verifier = secrets.token_urlsafe(), secrets.token_urlsafe(48)
        challenge = self.sso.provider.challenge(verifier)
        url = await self.sso.provider.authorization_url(f"{self.url}/login/callback", state, challenge)
        pending = sign(self.signing_key, "", msgspec.json.encode((state, verifier, target)))
        return redirect(url, _cookie(PENDING_COOKIE, pending, PENDING_SECONDS))

    async def finish_sso(self, given: Form, target: str) -> Response:
        if self.sso is None:
            return await self.show(given, target)
        pending = current_client.get().credentials.cookies.get(PENDING_COOKIE, "")
        state, verifier, target = msgspec.json.decode(verify(self.signing_key, "", pending) or b'["", "", ""]')
        if not state or state != given.get("state"):
            raise LoginFailed("invalid_request", "this login has expired or began in another browser; try again")
        if error := given.get("error"):
            raise LoginFailed(error, f"the identity provider answered: {given.get('error_description', error)}")
        grant = {"grant_type": "authorization_code", "code": given.get("code", ""), "code_verifier": verifier}
        return self._logged_in(await self.sso.user(grant, f"{self.url}/login/callback"), target)

    def _logged_in(self, token: str, target: str) -> Response:
        session = _cookie(SESSION_COOKIE, token, self.sessions.seconds + EXPLAINED_SECONDS)
        return redirect(target, session, _cookie(PENDING_COOKIE, "", 0), _cookie(LOGOUT_COOKIE, "", 0))


def step(method: Callable[[Login, Form, str], Awaitable[Response]]) -> Callable[[Login, Request], Awaitable[Response]]:
    """The handler for a step. It requires TLS, and shows a failure on the login page."""

    async def handle(login: Login, request: Request) -> Response:
        given = request.form if request.method == "POST" else request.query
        # Only a path on this server. Browsers read `//host` and `/\host` as other hosts.
        target = given["next"] if re.fullmatch(r"/(?![/\\])[!-~]{0,2000}", given.get("next", "")) else "/"
        if not current_client.get().private:
            return redirect(f"{login.url}/login{query(next=target)}")
        try:
            return await method(login, given, target)
        except Exception as error:
            return login_page(target, sso=login.sso is not None, error=str(error), status=status_of(error, _STATUS))

    return handle


def _cookie(name: str, value: str, seconds: int) -> tuple[bytes, bytes]:
    return b"set-cookie", f"{name}={value}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite=Lax".encode()
