"""The server's response when Envoy has no route for a request. See `resuming.py` for Envoy's part."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Awaitable, Callable

import structlog

from wingbeat.apps import access
from wingbeat.apps.backend import AppId
from wingbeat.apps.local import forward_auth
from wingbeat.apps.local.activator import LOOKUP_HEADER, Answer
from wingbeat.apps.local.callers import CALLER_HEADER, CONNECTION_HEADER, OTHER_PROJECT, is_admitted, is_owners
from wingbeat.apps.local.dataplane import DataPlaneError, DataPlaneUnavailable, Ingress, browser_host
from wingbeat.apps.local.envoy.parts import PUBLIC
from wingbeat.apps.local.envoy.resuming import CLIENT_HEADER, ENDS_HEADER, PROTOCOL_HEADER, UNAVAILABLE_STATUS
from wingbeat.apps.local.envoy.route_index import RouteIndex, RouteMatch
from wingbeat.apps.local.envoy.routes import stopped_response
from wingbeat.apps.local.forward_auth import AuthRequest, AuthResponse
from wingbeat.apps.recorder import Recorder

log = structlog.get_logger("wingbeat.apps")

NOT_LOADED = "The ingress could not load this app's routes. The server's log says why.\n"
_FRAMING = ("connection", "content-length", "transfer-encoding")


class RouteLookup:
    """Loads an app's routes only for a request that would wake the app. Any other request gets the response that the
    routes would give, so strangers cannot make Envoy reload anything.

    A lookup admits nobody: a request that resumes passes the checks of the app's routes like any other."""

    def __init__(
        self, ingress: Ingress, index: RouteIndex, recorder: Recorder, load: Callable[[AppId], Awaitable[None]]
    ) -> None:
        self._ingress = ingress
        self._index = index
        self._recorder = recorder
        self._load = load
        self.ready = asyncio.Event()
        """Set once the index has the apps. An adopted Envoy asks before that."""

    async def answer(self, headers: access.Headers) -> Answer:
        await self.ready.wait()
        sent = {name.decode("latin-1"): value.decode("latin-1") for name, value in headers}
        match = self._index.find(sent.get(":authority", ""), sent.get(":path", ""), public=_is_public(sent))
        if match is None:
            return [(":status", "200")], ""  # The request stays on its route, which is the 404.
        if response := self._before_routing(match, sent):
            return _to_client(response, sent)
        route, began = match.route, time.monotonic()
        response = await self._refusal(match, headers, sent)
        if response is None:
            try:
                await self._load(route.app)
                return [(":status", "200"), (PROTOCOL_HEADER, "h2" if route.h2c else "http1")], ""
            except (DataPlaneError, DataPlaneUnavailable, OSError) as error:
                log.warning("routes_not_loaded", app=str(route.app), error=str(error))
                response = AuthResponse(503, NOT_LOADED)
        ms = int((time.monotonic() - began) * 1000)
        self._recorder.responses(route.app, match.revision or route.revision, int(time.time()), response.status, ms, 1)
        return _to_client(response, sent)

    def _before_routing(self, match: RouteMatch, sent: dict[str, str]) -> AuthResponse | None:
        """The responses that count for no revision."""
        if not _is_public(sent) and not is_admitted(sent.get(CALLER_HEADER, ""), match.route.app.project):
            return AuthResponse(403, OTHER_PROJECT)
        path, mark, query = sent[":path"].partition("?")
        if path == match.prefix and "text/html" in sent.get("accept", ""):
            return AuthResponse(
                301, headers={"location": f"{_scheme(sent)}://{sent[':authority']}{path}/{mark}{query}"}
            )
        return None

    async def _refusal(self, match: RouteMatch, headers: access.Headers, sent: dict[str, str]) -> AuthResponse | None:
        route, socket = match.route, self._ingress.auth_socket
        if route.stopped:
            return stopped_response(route.app, public=_is_public(sent))
        if not route.requires_auth or not _is_public(sent):
            return None
        if route.preflights and sent[":method"] == "OPTIONS" and {"origin", "access-control-request-method"} <= {*sent}:
            return None
        encrypted = _scheme(sent) == "https"
        visit = access.Visit(
            method=sent[":method"],
            host=sent[":authority"],
            target=sent[":path"],
            owner=self._ingress.owner_name if self._is_owners(sent, route.app.project) else "",
            browser_host=browser_host(self._ingress, route, match.prefix),
        )
        decision = access.decide(
            headers, route.keys, logins=bool(socket), encrypted=encrypted, prefix=match.prefix, visit=visit
        )
        if isinstance(decision, access.Admit):
            return None
        if isinstance(decision, AuthResponse):
            return decision
        request = AuthRequest(
            app=str(route.app),
            scheme=_scheme(sent),
            client=sent.get(CLIENT_HEADER, ""),
            host=sent[":authority"],
            target=sent[":path"],
            prefix=match.prefix,
            bearer=decision.bearer,
            session=decision.session,
            accept=sent.get("accept", ""),
            origin=sent.get("origin", ""),
            keys="yes" if route.keys else "",
            delegate="yes" if route.act_as_caller else "",
        )
        response = await forward_auth.ask(socket, request)
        if response.status >= 500:
            return AuthResponse(503, forward_auth.UNAVAILABLE)
        return None if response.status == 200 else response

    def _is_owners(self, sent: dict[str, str], project: str) -> bool:
        peer, local = map(_address, sent[ENDS_HEADER].split())
        direct = re.fullmatch("[0-9]+;", sent.get(CONNECTION_HEADER, "")) is not None and is_admitted(peer[0], project)
        return direct and is_owners(self._ingress.owner_uid, peer, local)


def _address(text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    return host.strip("[]"), int(port)


def _is_public(sent: dict[str, str]) -> bool:
    return sent[LOOKUP_HEADER] == PUBLIC


def _scheme(sent: dict[str, str]) -> str:
    return sent.get("x-forwarded-proto", "http")


def _to_client(response: AuthResponse, sent: dict[str, str]) -> Answer:
    status = UNAVAILABLE_STATUS if response.status == 503 else response.status
    headers = [(name, value) for name, value in response.headers.items() if name not in _FRAMING]
    return [(":status", str(status)), *headers], "" if sent[":method"] == "HEAD" else response.text
