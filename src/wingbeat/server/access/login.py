"""Browser login, with a key or through the identity provider. `Gate` rejects cross-site requests, which stops CSRF."""

from __future__ import annotations

import re
import secrets
from collections.abc import Callable
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, quote, urlsplit

import msgspec

from wingbeat.auth import Unauthenticated
from wingbeat.auth.authenticator import Credentials, LoginFailed
from wingbeat.auth.keys import KeyLogin
from wingbeat.auth.sessions import SESSION_COOKIE, Sessions
from wingbeat.auth.throttle import Throttled
from wingbeat.auth.users import KEY_PREFIX, key_id
from wingbeat.database import DatabaseUnavailable
from wingbeat.execution.credentials import sign, verify
from wingbeat.server.access.connection import current_client
from wingbeat.server.access.oauth import CLI_REDIRECT, MAX_FORM_BYTES
from wingbeat.server.pages.login import login_page
from wingbeat.server.pages.markup import query
from wingbeat.server.pages.responses import Answer, wants_html
from wingbeat.server.web.asgi import TEXT, Receive, Scope, Send, buffered

if TYPE_CHECKING:
    from wingbeat.server.access.sso import SingleSignOn

PENDING_COOKIE = "__Host-wingbeat-login"
"""Ties a login at the identity provider to the browser that began it."""
PENDING_SECONDS = 900
_STATUS: dict[type[Exception], int] = {Unauthenticated: 401, LoginFailed: 400, Throttled: 429, DatabaseUnavailable: 503}


class BrowserLogin:
    """Serves `/login` and `/logout`. `url` is the server's public URL, and `ended` is called after a logout."""

    def __init__(
        self,
        url: str,
        keys: KeyLogin,
        sessions: Sessions,
        sso: SingleSignOn | None,
        signing_key: bytes,
        ended: Callable[[], None],
    ) -> None:
        self._url, self._keys, self._sessions, self._sso = url, keys, sessions, sso
        self._signing_key, self._ended = signing_key, ended

    def url_for(self, scope: Scope) -> str:
        """Where to send a request that has no valid credential. Empty unless a browser asks for a page."""
        if scope["method"] != "GET" or not wants_html(dict(scope["headers"])):
            return ""
        page = f"{quote(scope['path'])}?{scope['query_string'].decode('latin-1')}".removesuffix("?")
        # Browsers accept the session cookie only over TLS.
        return ("" if scope.get("scheme") == "https" else self._url) + "/login" + query(next=page)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        body, _ = await buffered(receive, MAX_FORM_BYTES)
        given = dict(parse_qsl((body if scope["method"] == "POST" else scope["query_string"]).decode(errors="replace")))
        # Only a path on this server. Browsers read `//host` and `/\host` as other hosts.
        target = given["next"] if re.fullmatch(r"/(?![/\\])[!-~]{0,2000}", given.get("next", "")) else "/"
        try:
            answer = await self._answer(scope["method"], scope["path"], given, target)
        except tuple(_STATUS) as error:
            status = next(status for kind, status in _STATUS.items() if isinstance(error, kind))
            answer = login_page(target, sso=self._sso is not None, error=str(error), status=status)
        await answer.send(send, head=scope["method"] == "HEAD")

    async def _answer(self, method: str, path: str, given: dict[str, str], target: str) -> Answer:
        client = current_client.get()
        if not client.private:
            return _redirect(f"{self._url}/login{query(next=target)}")
        match method, path:
            case "POST", "/login":
                key = given.get("key", "").strip("\ufeff \r\n")
                user = await self._keys.authenticate(Credentials(key, address=client.credentials.address))
                if user is None or not key_id(key):
                    raise Unauthenticated(f"that is not a key; keys start with {KEY_PREFIX}")
                return self._logged_in(await self._sessions.start(user.name, key=key_id(key)), target)
            case "POST", "/logout":
                if token := client.credentials.cookies.get(SESSION_COOKIE):
                    await self._sessions.end(token)
                    self._ended()
                return _redirect("/login", _cookie(SESSION_COOKIE, "", 0))
            case "GET", "/login/cli" if self._sso:
                state, challenge = given.get("state", ""), given.get("code_challenge", "")
                return _redirect(await self._sso.provider.authorization_url(CLI_REDIRECT, state, challenge))
            case "GET", "/login/sso" if self._sso:
                if urlsplit(f"//{client.host}").hostname != urlsplit(self._url).hostname and "moved" not in given:
                    return _redirect(f"{self._url}/login/sso{query(next=target, moved=1)}")  # The callback's host.
                return await self._begin(self._sso, target)
            case "GET", "/login/callback" if self._sso:
                return await self._finish(self._sso, given, client.credentials.cookies.get(PENDING_COOKIE, ""))
        return login_page(target, sso=self._sso is not None)

    async def _begin(self, sso: SingleSignOn, target: str) -> Answer:
        state, verifier = secrets.token_urlsafe(), secrets.token_urlsafe(48)
        challenge = sso.provider.challenge(verifier)
        url = await sso.provider.authorization_url(f"{self._url}/login/callback", state, challenge)
        pending = sign(self._signing_key, "", msgspec.json.encode((state, verifier, target)))
        return _redirect(url, _cookie(PENDING_COOKIE, pending, PENDING_SECONDS))

    async def _finish(self, sso: SingleSignOn, given: dict[str, str], pending: str) -> Answer:
        state, verifier, target = msgspec.json.decode(verify(self._signing_key, "", pending) or b'["", "", ""]')
        if not state or state != given.get("state"):
            raise LoginFailed("invalid_request", "this login has expired or began in another browser; try again")
        if error := given.get("error"):
            raise LoginFailed(error, f"the identity provider answered: {given.get('error_description', error)}")
        grant = {"grant_type": "authorization_code", "code": given.get("code", ""), "code_verifier": verifier}
        return self._logged_in(await sso.user(grant, f"{self._url}/login/callback"), target)

    def _logged_in(self, token: str, target: str) -> Answer:
        return _redirect(target, _cookie(SESSION_COOKIE, token, self._sessions.seconds), _cookie(PENDING_COOKIE, "", 0))


def _cookie(name: str, value: str, seconds: int) -> tuple[bytes, bytes]:
    return b"set-cookie", f"{name}={value}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite=Lax".encode()


def _redirect(url: str, *cookies: tuple[bytes, bytes]) -> Answer:
    return Answer(b"", TEXT, status=303, more=((b"location", url.encode()), *cookies))
