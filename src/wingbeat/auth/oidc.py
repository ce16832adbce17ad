"""The client of an OpenID Connect provider. It turns a grant into a verified identity."""

from __future__ import annotations

import contextlib
import time
from collections.abc import AsyncIterator, Mapping
from typing import Any
from urllib.parse import quote

import httpx
import msgspec
from authlib.common.urls import add_params_to_uri
from authlib.oauth2.rfc7636 import create_s256_code_challenge
from joserfc import jwt
from joserfc.errors import JoseError
from joserfc.jwk import KeySet
from joserfc.jws import JWSRegistry

from wingbeat.auth.authenticator import LoginFailed
from wingbeat.auth.groups import is_user_rule

ALGORITHMS = [f"{family}{bits}" for family in ("RS", "PS", "ES") for bits in (256, 384, 512)]
CLOCK_SKEW = 60
DISCOVERY_SECONDS = 300
CLIENT_PREFIX, USER_PREFIX = "client:", "sso:"
"""Built-in users have no colon in their names, so the three kinds cannot be confused."""
_OVERAGE = (
    "The provider left the groups out because there are too many; assign app roles instead, and set "
    "--oidc-groups-claim roles"
)


class Identity(msgspec.Struct, frozen=True):
    name: str
    groups: list[str]
    hint: str = ""
    """Why its groups may be incomplete."""


class Client(msgspec.Struct, frozen=True):
    id: str
    secret: str


class _Metadata(msgspec.Struct, frozen=True):
    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str
    userinfo_endpoint: str = ""
    device_authorization_endpoint: str = ""
    token_endpoint_auth_methods_supported: tuple[str, ...] = ("client_secret_basic",)


class Provider:
    """Contacted only during logins, so its outages do not affect sessions. Its methods raise LoginFailed."""

    def __init__(
        self,
        issuer: str,
        client_id: str,
        secret: str,
        *,
        scope: str,
        user_claim: str,
        groups_claim: str,
        device_client: Client | None = None,
        auth_method: str = "auto",
    ) -> None:
        """`auth_method` is how secrets are sent: `basic`, `post`, or `auto` for what the provider advertises."""
        self._issuer, self._client, self._auth_method = issuer.rstrip("/"), Client(client_id, secret), auth_method
        self._device_client = device_client or self._client
        self._scope, self._user_claim, self._groups_claim = scope, user_claim, groups_claim
        self._tls = httpx.create_ssl_context()
        self._metadata: _Metadata | None = None
        self._discovered = 0.0

    challenge = staticmethod(create_s256_code_challenge)

    async def authorization_url(self, redirect_uri: str, state: str, challenge: str) -> str:
        fields = {"response_type": "code", "client_id": self._client.id, "scope": self._scope, "state": state}
        fields |= {"redirect_uri": redirect_uri, "code_challenge": challenge, "code_challenge_method": "S256"}
        async with self._connect() as (_, metadata):
            return str(add_params_to_uri(metadata.authorization_endpoint, fields))

    async def device_authorization(self) -> dict[str, Any]:
        async with self._connect() as (http, metadata):
            if not (url := metadata.device_authorization_endpoint):
                raise LoginFailed("unsupported_grant_type", f"{self._issuer} has no device flow; use authType: Pkce")
            codes = await self._post(http, metadata, url, {"scope": self._scope}, self._device_client)
            # The SDK requires both fields. Google has its own name for the first, and the second is optional.
            return {"verification_uri": codes.get("verification_url"), "interval": 5, **codes}

    async def client(self, id: str, secret: str, scope: str, audience: str = "") -> Identity:
        """The provider accepting the secret proves the client's ID, which is also its only group."""
        async with self._connect() as (http, metadata):
            fields = {"grant_type": "client_credentials", "scope": scope, "audience": audience}
            form, url = {name: value for name, value in fields.items() if value}, metadata.token_endpoint
            if not secret or "access_token" not in await self._post(http, metadata, url, form, Client(id, secret)):
                raise LoginFailed("invalid_client", "the client ID or secret is wrong")
        return Identity(_name(CLIENT_PREFIX, id), [CLIENT_PREFIX + id])

    async def user(self, grant: Mapping[str, str]) -> Identity:
        """Redeem an authorization code or a device code."""
        client = self._device_client if "device_code" in grant else self._client
        async with self._connect() as (http, metadata):
            tokens = await self._post(http, metadata, metadata.token_endpoint, grant, client)
            keys = (await http.get(metadata.jwks_uri)).raise_for_status().json()  # Each time, so rotation just works.
            claims = verify_id_token(tokens.get("id_token", ""), keys, metadata.issuer, client.id)
            wanted = (_claim(claims, self._user_claim), _claim(claims, self._groups_claim))
            if metadata.userinfo_endpoint and None in wanted:
                headers = {"authorization": f"Bearer {tokens['access_token']}"}
                more = (await http.get(metadata.userinfo_endpoint, headers=headers)).raise_for_status().json()
                if more["sub"] == claims["sub"]:
                    claims = more | claims
        return identity_of(claims, self._user_claim, self._groups_claim)

    async def _post(
        self, http: httpx.AsyncClient, metadata: _Metadata, url: str, form: Mapping[str, str], client: Client
    ) -> dict[str, Any]:
        """The client is named only once, because Okta refuses a header together with an ID in the body."""
        advertised = "client_secret_basic" in metadata.token_endpoint_auth_methods_supported
        if client.secret and (advertised if self._auth_method == "auto" else self._auth_method == "basic"):
            response = await http.post(url, data=form, auth=(quote(client.id, safe=""), quote(client.secret, safe="")))
        else:
            secret = {"client_secret": client.secret} if client.secret else {}
            response = await http.post(url, data={**form, "client_id": client.id, **secret})
        if response.is_client_error and "error" in (body := response.json()):
            reason = body.get("error_description") or body["error"]
            raise LoginFailed(str(body["error"]), f"the identity provider answered: {reason}")
        return dict(response.raise_for_status().json())

    @contextlib.asynccontextmanager
    async def _connect(self) -> AsyncIterator[tuple[httpx.AsyncClient, _Metadata]]:
        try:
            async with httpx.AsyncClient(verify=self._tls, timeout=15) as http:
                if self._metadata is None or time.monotonic() - self._discovered > DISCOVERY_SECONDS:
                    response = await http.get(f"{self._issuer}/.well-known/openid-configuration")
                    found = msgspec.json.decode(response.raise_for_status().content, type=_Metadata)
                    if found.issuer.rstrip("/") != self._issuer:
                        raise ValueError(f"it calls itself {found.issuer}")
                    self._metadata, self._discovered = found, time.monotonic()
                yield http, self._metadata
        except (httpx.HTTPError, msgspec.MsgspecError, ValueError, LookupError, TypeError) as error:
            problem = str(error).partition("\n")[0] or type(error).__name__
            message = f"the identity provider {self._issuer} is not usable ({problem}); retry, or check --oidc-issuer"
            raise LoginFailed("temporarily_unavailable", message) from error


def verify_id_token(token: str, keys: Any, issuer: str, client_id: str) -> dict[str, Any]:
    """The token's claims. Raises LoginFailed."""
    try:
        registry = JWSRegistry(algorithms=ALGORITHMS, strict_check_header=False)
        claims = jwt.decode(token, KeySet.import_key_set(keys), registry=registry).claims
        jwt.JWTClaimsRegistry(
            leeway=CLOCK_SKEW,
            iss={"essential": True, "value": issuer},
            aud={"essential": True, "value": client_id},
            azp={"value": client_id},
            exp={"essential": True},
            sub={"essential": True},
        ).validate(claims)
    except (JoseError, ValueError) as error:
        raise LoginFailed("invalid_grant", f"the ID token from {issuer} is missing or invalid: {error}") from None
    return dict(claims)


def identity_of(claims: Mapping[str, Any], user_claim: str, groups_claim: str) -> Identity:
    """A user whose name is a trustworthy address also has that name as a group, so that a rule can name one person."""
    verified = claims.get("email_verified")
    if verified in (False, "false"):
        claims = {**claims, "email": None}
    name = _name(USER_PREFIX, str(_claim(claims, user_claim) or claims["sub"]))
    found = _claim(claims, groups_claim) or []
    named = map(str, found if isinstance(found, list) else [found])
    groups = [group for group in named if not group.startswith(CLIENT_PREFIX) and not is_user_rule(group)]
    if is_user_rule(name) and _claim(claims, user_claim) and (user_claim != "email" or verified in (True, "true")):
        groups.append(name.lower())
    overage = not found and ("hasgroups" in claims or groups_claim in (claims.get("_claim_names") or ()))
    return Identity(name, groups, _OVERAGE if overage else "")


def _claim(claims: Mapping[str, Any], path: str) -> Any:
    """A claim of this name, which may be a URL, or else a nested one such as `realm_access.roles`."""
    if path in claims:
        return claims[path]
    value: Any = claims
    for part in path.split("."):
        value = value.get(part) if isinstance(value, Mapping) else None
    return value


def _name(prefix: str, name: str) -> str:
    """Names end up in HTTP headers and terminals, so they are percent-encoded."""
    return prefix + quote(name, safe="@+|", errors="replace")
