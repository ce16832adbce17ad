"""Decides on each request that Kourier receives, by the same rules as the proxies of one machine."""

from __future__ import annotations

import hashlib
import time
from collections.abc import Awaitable, Callable
from urllib.parse import unquote

import msgspec

from wingbeat.apps import keys, records, specs
from wingbeat.apps.access import take_bearer, take_session
from wingbeat.apps.addresses import find_owner
from wingbeat.apps.backend import AppId
from wingbeat.apps.knative.ext_authz import Request
from wingbeat.apps.knative.objects import GROUP, MANAGED, OWNER
from wingbeat.apps.knative.routing import TARGET
from wingbeat.apps.local.forward_auth import UNAVAILABLE, AuthRequest, AuthResponse
from wingbeat.apps.local.wording import KEY_COOKIE, KEY_NEEDED, KEY_PAGE, NOBODY
from wingbeat.apps.settings import AppSettings
from wingbeat.database import Connection, Database, DatabaseUnavailable

CACHE_SECONDS = 1.0
"""How long a change goes unnoticed if its notification is lost."""
Login = Callable[[AuthRequest], Awaitable[AuthResponse]]


class _Policy(msgspec.Struct, frozen=True):
    app: AppId
    anonymous: bool
    hosts: tuple[str, ...]
    keys: dict[bytes, str]
    """Their names, by digest."""


class Authorizer:
    """`login` decides on requests without an app key. Without it, only app keys are accepted."""

    def __init__(self, db: Database, app_keys: keys.Keys, settings: AppSettings, login: Login | None) -> None:
        self._db, self._keys, self._settings, self._login = db, app_keys, settings, login
        self._policies: dict[str, tuple[float, _Policy | None]] = {}
        self._changed_at = 0.0
        for topic in (records.TOPIC, keys.TOPIC):
            db.subscribe(topic, self._changed)

    def _changed(self, _: object) -> None:
        self._changed_at = time.monotonic()

    async def check(self, request: Request) -> AuthResponse:
        route = request.route
        if "visibility" not in route:  # Kourier has not updated this route yet, so it could be any app's.
            return AuthResponse(503, UNAVAILABLE)
        namespace = route.get(f"{GROUP}/routeNamespace") or route.get(f"{GROUP}/domainMappingNamespace")
        if MANAGED not in route or namespace != self._settings.contract.apps_namespace:
            return AuthResponse(200)
        internal, mapped = route["visibility"] == "ClusterLocal", request.headers.get("k-original-host")
        if internal and not mapped:
            return AuthResponse(200, headers={"x-flyte-user": ""})
        try:
            policy = await self._policy(route.get(TARGET) or route.get(OWNER, ""))
        except DatabaseUnavailable:
            return AuthResponse(503, UNAVAILABLE)
        if policy is None:
            return AuthResponse(404, NOBODY)
        # A DomainMapping forwards to the internal address. Ours were checked on the first hop; others were not.
        if internal and mapped in policy.hosts:
            return AuthResponse(200)
        return await self._authenticate(request, policy, "" if internal else request.headers.get(":authority", ""))

    async def _authenticate(self, request: Request, policy: _Policy, host: str) -> AuthResponse:
        headers = request.headers
        rest, session = take_session([(name.encode(), value.encode()) for name, value in headers.items()])
        bearer = take_bearer(rest)[1]
        cookies = dict(rest).get(b"cookie", b"").decode().split("; ")
        ours = [each for each in cookies if each.startswith(f"{KEY_COOKIE}=")]
        scheme = "https" if headers.get("x-forwarded-proto") == "https" else "http"

        def admit(user: str) -> AuthResponse:
            changes = {"x-flyte-user": user, "cookie": "; ".join(each for each in cookies if each not in ours)}
            return AuthResponse(200, headers=changes | ({"authorization": ""} if bearer else {}))

        if policy.anonymous or not self._settings.requires_auth:
            return admit("")
        if "x-wingbeat-remember" in headers and _digest(bearer) in policy.keys:
            cookie = f"{KEY_COOKIE}={bearer}; Path=/; HttpOnly; SameSite=Lax{'; Secure' * (scheme == 'https')}"
            return AuthResponse(204, headers={"set-cookie": cookie})
        for key in (bearer, *(unquote(each.partition("=")[2]) for each in ours)):
            if name := policy.keys.get(_digest(key)):
                return admit(name)
        accept = headers.get("accept", "")
        if self._login is None:
            kind, text = ("text/html", KEY_PAGE) if "text/html" in accept else ("text/plain", KEY_NEEDED)
            return AuthResponse(401, text, {"www-authenticate": "Bearer", "content-type": f"{kind}; charset=utf-8"})
        answer = await self._login(
            AuthRequest(
                str(policy.app),
                scheme,
                request.client,
                host=host,
                target=headers.get(":path", "/"),
                bearer=bearer,
                session=session,
                accept=accept,
                origin=headers.get("origin", ""),
                keys="yes" if policy.keys else "",
            )
        )
        return admit(answer.headers["x-flyte-user"]) if answer.status == 200 else answer

    async def _policy(self, label: str) -> _Policy | None:
        """While the database is away, the last known one stays valid."""
        now = time.monotonic()
        read_at, policy = self._policies.get(label, (0.0, None))
        if read_at > max(self._changed_at, now - CACHE_SECONDS):
            return policy
        try:
            policy = await self._read(label)
        except DatabaseUnavailable:
            if policy is None:
                raise
        if policy is not None or label in self._policies:
            self._policies[label] = now, policy
        return policy

    async def _read(self, label: str) -> _Policy | None:
        def job(c: Connection) -> records.AppRecord | None:
            app = find_owner(c, label, "")
            return records.find(c, app) if app else None

        record = await self._db.read(job)
        if record is None or not record.running:
            return None
        spec = specs.parse(record.spec)
        hosts = specs.custom_domain(spec.ingress), f"{spec.ingress.subdomain}.{self._settings.addresses.base_domain}"
        accepted = {_digest(key): name for key, name in (await self._keys.accepted(record.id)).items()}
        return _Policy(record.id, spec.security_context.allow_anonymous, hosts, accepted)


def _digest(key: str) -> bytes:
    return hashlib.sha256(key.encode()).digest()
