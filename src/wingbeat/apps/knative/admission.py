"""The gateway's check of each request: which app it is for, whether it may pass, and where it goes.

It needs only the database and DNS, and outlasts outages of both. So every replica serves apps, whether or not it leads
or can reach the API server. Only a call to a discovery alias also needs that, the first time that its pod calls.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import hmac
import re
import secrets
import socket
import time
from collections.abc import Awaitable, Callable
from functools import partial
from urllib.parse import urlsplit

import msgspec

from wingbeat.apps import access, keys, records, specs
from wingbeat.apps.addresses import find_owner
from wingbeat.apps.backend import AppId, Timeouts
from wingbeat.apps.conditions import last_served
from wingbeat.apps.editors import LABEL_PREFIX, Editors, Session, run_of
from wingbeat.apps.knative.editors import HEADER as EDITOR_HEADER
from wingbeat.apps.knative.ext_authz import ADDRESS, TARGET, Request
from wingbeat.apps.knative.gateway import PREFLIGHT, PROTOCOL
from wingbeat.apps.knative.guard import PROOF
from wingbeat.apps.knative.ingress import MOVED
from wingbeat.apps.local.envoy.parts import Target
from wingbeat.apps.local.forward_auth import CALLER_TOKEN, UNAVAILABLE, AuthRequest, AuthResponse
from wingbeat.apps.local.forwarding import FORWARDING
from wingbeat.apps.local.wording import KEY_HEADER, NOBODY
from wingbeat.apps.names import tag_label
from wingbeat.apps.settings import AppSettings
from wingbeat.database import Connection, Database, DatabaseUnavailable
from wingbeat.kubernetes import ApiError, Unreachable

CACHE_SECONDS = 1.0
"""How long a change goes unnoticed if its notification is lost."""
DNS_SECONDS, DNS_WAIT_SECONDS = 30.0, 8.0
"""How often an address is refreshed, and how long a request waits for the DNS record of a new app."""
_ALIAS = re.compile(r"app-[0-9a-f]{24}-([-a-z0-9]+)\.[-a-z0-9]+\.svc\.cluster\.local")
_FORWARDING = re.compile(FORWARDING)
_CREDENTIALS = ("authorization", "cookie", KEY_HEADER)
Login = Callable[[AuthRequest], Awaitable[AuthResponse]]


class _Target(msgspec.Struct, frozen=True):
    app: AppId
    host: str
    """The cluster-local name of the app, or of one of its tags."""
    keys: dict[str, str] | None
    h2c: bool
    timeout: float
    act_as_caller: bool = False
    preflights: bool = False
    """It requires authentication, except for CORS preflights."""
    editor: Session | None = None
    moved_host: str = ""
    """With a namespace per project: `host` in that namespace."""
    counted_as: str = ""
    """The value of `TARGET`. Without a tag, Knative chooses the revision, which is then 0."""
    guarded: bool = False
    """A revision that may get the request requires the gateway's proof."""
    callers_in: str = ""
    """For a discovery alias: the namespace whose pods may use it."""


class Admission:
    """`login` decides on requests without an app key. `upstream` (HOST:PORT) replaces the apps' DNS names."""

    def __init__(
        self,
        db: Database,
        app_keys: keys.Keys,
        settings: AppSettings,
        login: Login | None,
        upstream: str = "",
        editors: Editors | None = None,
    ) -> None:
        self._db, self._keys, self._settings, self._login = db, app_keys, settings, login
        self._upstream, self._editors = upstream, editors
        self._resolver = Resolver()
        self._targets: dict[str, tuple[float, _Target]] = {}
        self._changed_at = 0.0
        for topic in (records.TOPIC, keys.TOPIC):
            db.subscribe(topic, self._changed)

    def _changed(self, _: object) -> None:
        self._changed_at = time.monotonic()

    async def check(self, request: Request) -> AuthResponse:
        sent = request.headers
        authority = sent.get(":authority", "")
        host = authority.partition(":")[0].lower()
        try:
            target = await self._editor(host, sent) or await self._target(host)
        except DatabaseUnavailable:
            return AuthResponse(503, UNAVAILABLE)
        if target is None:
            return AuthResponse(404, NOBODY)
        response = await self._refuse_stranger(request, target) or await self._admit(request, target, authority)
        return msgspec.structs.replace(response, headers=response.headers | {TARGET: target.counted_as})

    async def _refuse_stranger(self, request: Request, target: _Target) -> AuthResponse | None:
        if not (namespace := target.callers_in):
            return None
        try:
            if self._settings.is_pod_of and await self._settings.is_pod_of(namespace, request.client):
                return None
        except (ApiError, Unreachable):
            return AuthResponse(503, "The gateway cannot ask the API server which pod calls.\n", {"retry-after": "5"})
        text = f"This address is for the pods of namespace {namespace}, and {request.client} is none of them.\n"
        return AuthResponse(403, text)

    async def _admit(self, request: Request, target: _Target, authority: str) -> AuthResponse:
        sent = request.headers
        if target.moved_host and MOVED in sent:
            target = msgspec.structs.replace(target, host=target.moved_host)
        scheme = "https" if sent.get("x-forwarded-proto") == "https" else "http"
        headers = [(name.encode(), value.encode()) for name, value in sent.items()]
        preflight = target.preflights and PREFLIGHT in sent
        decision = (
            access.Admit([])
            if preflight
            else access.decide(headers, target.keys, logins=self._login is not None, encrypted=scheme == "https")
        )
        if isinstance(decision, AuthResponse):
            return decision
        if isinstance(decision, access.CheckLogin):
            assert self._login is not None
            response = await self._login(_login_request(request, target, scheme, decision))
            if response.status != 200:
                return response
            user, token = response.headers["x-flyte-user"], response.headers.get(CALLER_TOKEN, "")
        else:
            user, token = decision.user, ""
        try:
            address = (
                target.editor.address if target.editor else await self._resolver.address(self._upstream or target.host)
            )
        except OSError as error:
            text = f"The app has not started, or the gateway cannot resolve {self._upstream or target.host}: {error}\n"
            return AuthResponse(503, text, {"retry-after": "5"})
        headers = access.with_caller(decision.headers, token, authority) if target.act_as_caller else decision.headers
        headers = access.with_cookie(headers, target.editor.cookie if target.editor else "")
        kept = {name.decode(): value.decode() for name, value in headers}
        changes = {name: kept.get(name, "") for name in _CREDENTIALS if kept.get(name) != sent.get(name)}
        changes |= _forwarding_changes(sent, self._settings.forwarding_headers)
        if PREFLIGHT in sent and not preflight:
            changes[PREFLIGHT] = ""
        if self._settings.proof and target.guarded:
            changes[PROOF] = self._settings.proof(target.app, user, target.timeout)
        endless = _is_stream(sent) and not preflight
        if sent.get("upgrade", "").lower() == "websocket" and "sec-websocket-key" not in sent:
            # A WebSocket that began on HTTP/2 (RFC 8441) has no key, and the app's HTTP/1.1 handshake requires one.
            changes["sec-websocket-key"] = base64.b64encode(secrets.token_bytes(16)).decode()
        return AuthResponse(
            200,
            headers={
                **changes,
                "x-flyte-user": user,
                ":authority": target.host,
                "k-original-host": authority,  # Knative's sidecar turns it back into Host.
                "x-envoy-upstream-rq-timeout-ms": "" if endless else str(max(1, int(target.timeout * 1000))),
                PROTOCOL: "h2c" if target.h2c and "upgrade" not in sent else "http1",
                ADDRESS: address,
            },
        )

    async def _editor(self, host: str, sent: dict[str, str]) -> _Target | None:
        run = run_of(sent.get(EDITOR_HEADER, "")) if host.startswith(LABEL_PREFIX) else None
        session = await self._editors.find(run) if run and self._editors else None
        if session is None or host != f"{session.label}.{self._settings.addresses.base_domain}":
            return None
        return _Target(session.app, sent[":authority"], session.keys, False, Timeouts().request, editor=session)

    async def _target(self, host: str) -> _Target | None:
        """While the database is unavailable, the last known target stays valid."""
        now = time.monotonic()
        read_at, known = self._targets.get(host, (0.0, None))
        if read_at > max(self._changed_at, now - CACHE_SECONDS):
            return known
        try:
            target = await self._read(host)
        except DatabaseUnavailable:
            if known is None:
                raise
            target, now = known, time.monotonic()
        if target is None:
            self._targets.pop(host, None)
        else:
            self._targets[host] = now, target
        return target

    async def _read(self, host: str) -> _Target | None:
        base = self._settings.addresses.base_domain
        alias = _ALIAS.fullmatch(host) if self._settings.contract.gateway_aliases else None

        def job(c: Connection) -> records.AppRecord | None:
            app = self._aliased(c, host, alias[1]) if alias else find_owner(c, host, base)
            return records.find(c, app) if app else None

        record = await self._db.read(job)
        if record is None or record.deleting or not record.running:
            return None
        spec = specs.parse(record.spec)
        if spec.ingress.private and not alias:
            return None
        tags = {f"{tag_label(share.tag, record.label)}.{base}": share for share in record.traffic if share.tag}
        label, tagged = record.label, 0
        if share := tags.get(host):
            label, tagged = tag_label(share.tag, record.label), share.revision
        protected = self._settings.requires_auth and not spec.security_context.allow_anonymous
        timeout = spec.timeouts.request_timeout.ToTimedelta().total_seconds()
        before, now = (
            f"{label}.{contract.apps_namespace}.svc.cluster.local"
            for contract in (self._settings.contract, self._settings.contract_of(record.id.project))
        )
        h2c, timeout = specs.speaks_h2c(record.id, spec), timeout or Timeouts().request
        earlier = {last_served(record.conditions), *(share.revision for share in record.traffic)} - {0, record.revision}
        guarded = protected or spec.ingress.private or bool(earlier)
        target = partial(_Target, counted_as=Target(record.id, tagged).name, guarded=guarded)
        if alias:
            namespace = self._settings.contract_of(record.id.project).apps_namespace
            return target(record.id, now, None, h2c, timeout, callers_in=namespace)
        accepted = await self._keys.accepted(record.id) if protected else None
        delegate = specs.acts_as_caller(record.id, spec)
        preflights = specs.admits_preflights(record.id, spec)
        return target(record.id, before, accepted, h2c, timeout, delegate, protected and preflights, moved_host=now)

    def _aliased(self, c: Connection, host: str, name: str) -> AppId | None:
        """None also if the names of several apps differ only in case, because the call may be for any of them."""
        found = []
        for row in c.query("SELECT org, project, domain, name FROM apps WHERE lower(name) = ?", (name,)):
            app = AppId(*row)
            pattern = self._settings.contract_of(app.project).alias_pattern(app.project, app.domain)
            if hmac.compare_digest(pattern.format(app_fqdn=name), f"http://{host}"):
                found.append(app)
        return found[0] if len(found) == 1 else None


def _login_request(request: Request, target: _Target, scheme: str, decision: access.CheckLogin) -> AuthRequest:
    sent = request.headers
    return AuthRequest(
        str(target.app),
        scheme,
        "the app gateway",  # The peer is Kourier, which by default passes on any X-Forwarded-For.
        host=sent.get(":authority", ""),
        target=sent.get(":path", "/"),
        bearer=decision.bearer,
        session=decision.session,
        accept=sent.get("accept", ""),
        origin=sent.get("origin", ""),
        keys="yes" if target.keys else "",
        delegate="yes" if target.act_as_caller else "",
    )


def _forwarding_changes(sent: dict[str, str], policy: str) -> dict[str, str]:
    """Kourier passes on a client's own forwarding headers, and only the operator knows whether a proxy before it
    overwrites them. The scheme stays, because nothing else tells an app that Kourier has terminated TLS."""
    if policy == "keep":
        return {}
    changes = {name: "" for name in sent if name != "x-forwarded-proto" and _FORWARDING.fullmatch(name)}
    if policy == "last" and "x-forwarded-for" in sent:
        changes["x-forwarded-for"] = sent["x-forwarded-for"].rpartition(",")[2].strip()
    return changes


def _is_stream(headers: dict[str, str]) -> bool:
    return (
        "upgrade" in headers
        or "text/event-stream" in headers.get("accept", "")
        or headers.get("content-type", "").startswith("application/grpc")
    )


class Resolver:
    """Looks a name up once, then refreshes it in the background and keeps the last address if that fails."""

    def __init__(self) -> None:
        self._addresses: dict[str, str] = {}
        self._lookups: dict[str, tuple[float, asyncio.Task[OSError | None]]] = {}

    async def address(self, name: str) -> str:
        """IP:PORT for HOST or HOST:PORT. Raises OSError."""
        began, lookup = self._lookups.get(name, (0.0, None))
        if lookup is None or (
            lookup.done() and (name not in self._addresses or time.monotonic() > began + DNS_SECONDS)
        ):
            lookup = asyncio.create_task(self._look_up(name))
            self._lookups[name] = time.monotonic(), lookup
        if name not in self._addresses and (error := await asyncio.shield(lookup)):
            raise OSError(str(error))
        return self._addresses[name]

    async def _look_up(self, name: str) -> OSError | None:
        parts, failure = urlsplit(f"//{name}"), OSError("no response from DNS")
        host, port = parts.hostname or "", parts.port or 80
        host += "." * host.endswith(".cluster.local")  # An absolute name skips the search domains.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(DNS_WAIT_SECONDS):
                while True:
                    try:
                        found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
                    except socket.gaierror as error:
                        failure = error
                        await asyncio.sleep(0.5)
                    else:
                        ip = str(found[0][4][0])
                        self._addresses[name] = f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}"
                        return None
        return failure
