"""OAuth 2.0 as the SDK uses it: discovery and the token endpoint. Built-in users have client credentials."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl, unquote_plus

import msgspec
from flyteidl2.auth.auth_service_connect import AuthMetadataService
from flyteidl2.auth.auth_service_pb2 import GetOAuth2MetadataResponse, GetPublicClientConfigResponse

from wingbeat.auth import Unauthenticated
from wingbeat.auth.authenticator import LoginFailed
from wingbeat.auth.keys import TOKEN_SECONDS, KeyLogin
from wingbeat.auth.throttle import Throttled
from wingbeat.auth.users import KEY_PREFIX
from wingbeat.database import DatabaseUnavailable
from wingbeat.server.access.connection import current_client
from wingbeat.server.access.guard import NEEDS_TLS
from wingbeat.server.web.asgi import TEXT, Receive, Scope, Send, buffered, respond

if TYPE_CHECKING:
    from wingbeat.server.access.sso import SingleSignOn

TOKEN_PATH, DEVICE_PATH = "/oauth2/token", "/oauth2/device"
CLI_REDIRECT = "http://localhost:53593/callback"
MAX_FORM_BYTES = 16 * 1024


class AuthMetadataApi(AuthMetadataService):  # type: ignore[misc]
    """`url` is the server's public URL; if empty, the one that the client used."""

    def __init__(self, url: str, *, sso: bool = False) -> None:
        self._url = url
        self._sso = sso

    async def get_o_auth2_metadata(self, request: Any, ctx: Any) -> Any:
        url = self._url or f"https://{current_client.get().host}"
        return GetOAuth2MetadataResponse(
            issuer=url,
            token_endpoint=url + TOKEN_PATH,
            # Without single sign-on, the token endpoint explains in the browser how to get a key.
            authorization_endpoint=url + ("/login/cli" if self._sso else TOKEN_PATH),
            device_authorization_endpoint=url + DEVICE_PATH,
            grant_types_supported=["client_credentials", *(["authorization_code"] if self._sso else [])],
            token_endpoint_auth_methods_supported=["client_secret_basic", "client_secret_post"],
        )

    async def get_public_client_config(self, request: Any, ctx: Any) -> Any:
        return GetPublicClientConfigResponse(
            client_id="wingbeat",
            redirect_uri=CLI_REDIRECT,
            scopes=["all"],
            authorization_metadata_key="authorization",
        )


class TokenEndpoint:
    def __init__(self, login: KeyLogin, sso: SingleSignOn | None = None) -> None:
        self._sso = sso
        self._login = login

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        advice = "this server accepts keys only; an admin creates a client configuration with: wingbeat users add NAME"
        if scope["method"] != "POST":
            return await respond(send, 405, advice.encode() + b"\n", TEXT, (b"allow", b"POST"))
        client = current_client.get()
        body, _ = await buffered(receive, MAX_FORM_BYTES)
        form = dict(parse_qsl(body.decode(errors="replace")))
        if not client.private:
            return await _answer(send, 400, error="invalid_request", error_description=NEEDS_TLS)
        if self._sso is None and form.get("grant_type") != "client_credentials":
            return await _answer(send, 400, error="unsupported_grant_type", error_description=advice)
        try:
            fields = await self._grant(scope, form, client.credentials.address)
        except LoginFailed as error:
            status = {"invalid_client": 401, "temporarily_unavailable": 503}.get(error.code, 400)
            return await _answer(send, status, error=error.code, error_description=str(error))
        except Unauthenticated as error:
            return await _answer(send, 401, error="invalid_client", error_description=str(error))
        except (Throttled, DatabaseUnavailable) as error:
            status = 429 if isinstance(error, Throttled) else 503
            return await _answer(send, status, error="temporarily_unavailable", error_description=str(error))
        return await _answer(send, 200, **fields)

    async def _grant(self, scope: Scope, form: dict[str, str], address: str) -> dict[str, Any]:
        name, secret = client_of(scope, form)
        if self._sso is None or KEY_PREFIX in secret:
            token, seconds = await self._login.exchange(secret, address, name), TOKEN_SECONDS
        elif scope["path"] == DEVICE_PATH:
            return await self._sso.device_authorization()
        elif form.get("grant_type") == "client_credentials":
            token, seconds = await self._sso.client(name, secret), self._sso.sessions.seconds
        else:
            token, seconds = await self._sso.user(form, CLI_REDIRECT), self._sso.sessions.seconds
        return {"access_token": token, "token_type": "Bearer", "expires_in": seconds}


def client_of(scope: Scope, form: dict[str, str]) -> tuple[str, str]:
    """The client ID and secret. The SDK escapes only the secret, and sends its file's BOM and trailing spaces too."""
    scheme, _, encoded = dict(scope["headers"]).get(b"authorization", b"").partition(b" ")
    if scheme.lower() != b"basic":
        return form.get("client_id", ""), form.get("client_secret", "")
    try:
        name, _, secret = base64.b64decode(encoded).decode().partition(":")
    except ValueError:
        return "", ""
    return name, unquote_plus(secret).strip("\ufeff \r\n")


async def _answer(send: Send, status: int, /, **fields: str | int) -> None:
    await respond(send, status, msgspec.json.encode(fields), "application/json", (b"cache-control", b"no-store"))
