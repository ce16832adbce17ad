"""What the proxy does with one request or WebSocket, as an ASGI application.

It keeps the same promises as Envoy does; tests/dataplane passes with both.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import random
import re
import secrets
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, MutableMapping
from ipaddress import ip_address, ip_network
from typing import Any, TypeVar

from wingbeat.apps import access
from wingbeat.apps.local import callers, forward_auth
from wingbeat.apps.local.dataplane import STICKY_COOKIE, Ingress, browser_host
from wingbeat.apps.local.forwarding import stripped_headers
from wingbeat.apps.local.proxy.directory import Directory, Found, Refused
from wingbeat.apps.local.proxy.logins import without_server_cookies
from wingbeat.apps.local.proxy.upstream import BODYLESS_STATUSES, Headers, Http1, Http2, Reset, is_bodyless
from wingbeat.apps.local.wording import NOBODY, OTHER_USER, stopped_text

Scope = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Any]]
Send = Callable[[Any], Awaitable[None]]
"""The scope is that of ASGI. `Http1Server` adds `query`, with its `?` even when empty, and `inform`, which sends an
interim response. For a request that upgrades its connection it also adds `upgrade`, the headers that ask for it, and
`splice`, which takes the connection to a replica that has agreed and lets both ends talk."""

HOP_BY_HOP = frozenset({b"connection", b"keep-alive", b"proxy-connection", b"te", b"transfer-encoding", b"upgrade"})
OURS = (b"x-wingbeat-", b"x-envoy-")
"""Prefixes of headers that never reach an app."""
STRIPPED = {trusted: re.compile(stripped_headers(trusted=trusted).encode()) for trusted in (False, True)}
SAFE_METHODS = ("GET", "HEAD", "OPTIONS")
TRIES = 12
MAX_HEADERS = 100


Result = TypeVar("Result")


class Answered(Exception):
    """The request has its answer already; go no further."""


class Application:
    """One for each listener."""

    def __init__(self, directory: Directory, ingress: Ingress, *, public: bool, log: Callable[[Any], None]) -> None:
        self._directory = directory
        self._ingress = ingress
        self._public = public
        self._log = log
        self._pool = directory.pool
        self._proxies = [ip_network(each) for each in ingress.trusted_proxies] if public else []
        self.header_timeout = ingress.header_timeout
        self._from_owner = False

    def of_connection(self, peer: tuple[str, int], local: tuple[str, int]) -> Application:
        """A copy that knows whose connection it serves."""
        own = copy.copy(self)
        own._from_owner = callers.is_owners(self._ingress.owner_uid, peer, local)
        return own

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        exchange = _Exchange(scope, send)
        try:
            with contextlib.suppress(Answered):
                try:
                    await self._serve(exchange, scope, Question(receive))
                except Refused as refusal:
                    await exchange.say(503, f"{refusal}\n", (b"retry-after", b"5"))
        finally:
            self._log(exchange.note(self._public))

    async def _serve(self, exchange: _Exchange, scope: Scope, question: Question) -> None:
        headers: Headers = list(scope["headers"])
        if len(headers) > MAX_HEADERS:
            await exchange.say(431, "Too many headers.\n")
        trusted = any(ip_address(scope["client"][0]) in network for network in self._proxies)
        proxied = trusted or any(name.decode("latin-1") in callers.PROXY_HEADERS for name, _ in headers)
        headers = _from_peer(headers, trusted=trusted)
        sent = dict(headers)
        if (scheme := sent.get(b"x-forwarded-proto", b"").lower()) in (b"http", b"https"):
            scope["scheme"] = scheme.decode()
        host, path = sent.get(b"host", b"").decode("latin-1"), scope["raw_path"].decode("latin-1")
        if not self._public and not self._from_owner:
            await exchange.say(403, OTHER_USER)
        if not self._public and b"sec-fetch-site" in sent:
            await exchange.say(403, "Browser requests are not allowed on this address.\n")
        query = b"?" + scope["query_string"] if scope["query_string"] else scope.get("query", b"")
        found = self._directory.find(host, path, public=self._public)
        if found is None:
            if self._public and (
                place := self._directory.lead_back(host, path, sent.get(b"referer", b"").decode("latin-1"))
            ):
                await exchange.say(
                    307, "", (b"location", place.encode("latin-1") + query), (b"cache-control", b"no-store")
                )
            await exchange.say(404, NOBODY)
            return
        route = exchange.route = found.route
        of_project = callers.is_admitted(scope["client"][0], route.app.project)
        if not self._public and not of_project:
            await exchange.say(403, callers.OTHER_PROJECT)
        if route.stopped:
            state = (b"x-flyte-app-state", b"stopped")
            if self._public:
                await exchange.say(404, stopped_text(route.app), state)
            await exchange.say(503, stopped_text(route.app), state, (b"retry-after", b"30"))
        is_page = b"text/html" in sent.get(b"accept", b"")
        if found.prefix and path == found.prefix and is_page:
            target = f"{scope['scheme']}://{host}{found.prefix}/".encode() + query
            await exchange.say(301, "", (b"location", target))
        decision = access.decide(
            headers,
            route.keys if self._public and route.requires_auth else None,
            logins=bool(self._ingress.auth_socket),
            encrypted=scope["scheme"] == "https",
            prefix=found.prefix,
            visit=access.Visit(
                method=scope["method"],
                host=host,
                target=path + query.decode("latin-1"),
                owner=self._ingress.owner_name if self._from_owner and of_project and not proxied else "",
                browser_host=browser_host(self._ingress, route, found.prefix),
            ),
        )
        if isinstance(decision, forward_auth.AuthResponse):
            await exchange.respond(decision)
            return
        headers, token = decision.headers, ""
        if isinstance(decision, access.CheckLogin):
            forwarded = sent.get(b"x-forwarded-for", b"").decode("latin-1").rpartition(",")[2].strip()
            request = forward_auth.AuthRequest(
                app=f"{route.app.project}/{route.app.domain}/{route.app.name}",
                scheme=scope["scheme"],
                client=forwarded or scope["client"][0],
                host=host,
                target=path + query.decode("latin-1"),
                prefix=found.prefix,
                bearer=decision.bearer,
                session=decision.session,
                origin=sent.get(b"origin", b"").decode("latin-1"),
                accept="text/html" if is_page else "",
                keys="yes" if route.keys else "",
                delegate="yes" if route.act_as_caller else "",
            )
            response = await forward_auth.ask(self._ingress.auth_socket, request)
            if response.status != 200:
                await exchange.respond(response)
            user = response.headers["x-flyte-user"].encode()
            token = response.headers.get(forward_auth.CALLER_TOKEN, "")
        else:
            user = decision.user.encode()
        if route.act_as_caller:
            headers = access.with_caller(headers, token, host)
        headers = access.with_cookie(headers, route.cookie if self._public else "")
        target = (path.removeprefix(found.prefix) or "/").encode("latin-1") + query
        limits = route.timeouts
        lasting = b"text/event-stream" in sent.get(b"accept", b"") or sent.get(b"content-type", b"").startswith(
            b"application/grpc"
        )
        traffic = self._directory.traffic[route.app]
        traffic.count(1)
        try:
            seconds = limits.websocket if scope.get("upgrade") else 0 if lasting else limits.request
            async with asyncio.timeout(seconds or None):
                await self._forward(
                    exchange, found, scope, question, target, self._headers(scope, headers, found, user)
                )
        except TimeoutError:
            await exchange.say(504, "The app did not respond in time.\n")
        finally:
            traffic.count(-1)

    def _headers(self, scope: Scope, headers: Headers, found: Found, user: bytes) -> Headers:
        sent = dict(headers)
        replaced = (b"x-forwarded-for", b"x-forwarded-proto")
        kept = [item for item in _end_to_end(headers) if item[0] not in replaced and not item[0].startswith(OURS)]
        if found.route.h2c or b"trailers" in tokens(headers, b"te"):
            kept.append((b"te", b"trailers"))
        asked_by = [value for name, value in headers if name == b"x-forwarded-for"]
        client = (scope.get("client") or ("unknown",))[0]
        kept += [
            (b"x-forwarded-for", b",".join([*asked_by, client.encode()])),
            (b"x-forwarded-proto", scope["scheme"].replace("ws", "http").encode()),
        ]
        if user:
            kept.append((b"x-flyte-user", user))
        if found.prefix:
            if b"x-forwarded-host" not in sent:
                kept.append((b"x-forwarded-host", sent.get(b"host", b"")))
            kept += [(name, found.prefix.encode("latin-1")) for name in (b"x-forwarded-prefix", b"x-script-name")]
        return [*kept, *scope.get("upgrade", ())]

    async def _forward(
        self, exchange: _Exchange, found: Found, scope: Scope, question: Question, target: bytes, headers: Headers
    ) -> None:
        """To one replica; to another one, or the same a little later, while none has been reached."""
        chance, failed = random.random(), set[int]()
        if found.route.sticky:
            chance = int(exchange.known_as(scope["headers"]), 16) / 2**64
        app, h2c = found.route.app, found.route.h2c and not scope.get("upgrade")
        for attempt in range(TRIES):
            port = await question.unless_gone(self._directory.take(found, chance, failed))
            try:
                upstream = await self._connect(port, h2c=h2c, reuse=not attempt)
            except OSError:
                failed.add(port)
                await self._directory.leave(app, port)
                await asyncio.sleep(min(1.0, 0.05 * 2**attempt) * random.random())
                continue
            try:
                sent = dict(headers)
                has_body = b"transfer-encoding" in dict(scope["headers"]) or sent.get(b"content-length", b"0") != b"0"
                # In HTTP/2 a body may come without either.
                has_body = has_body or (scope["http_version"] == "2" and scope["method"] not in ("GET", "HEAD"))
                await upstream.begin(scope["method"].encode(), target, headers, body=has_body)
                await exchange.relay(upstream, question, found, has_body=has_body)
                if isinstance(upstream, Http1) and upstream.upgraded is not None:
                    await scope["splice"](upstream.reader, upstream.writer, upstream.upgraded)
            except TimeoutError:
                raise
            except (Reset, OSError):
                if upstream.reused and not upstream.responded and not has_body and scope["method"] in SAFE_METHODS:
                    continue  # The app may have closed the idle connection just as we took it.
                await exchange.say(502, "The app closed the connection without a response.\n")
            finally:
                self._pool.release(port, upstream)
                await self._directory.leave(app, port)
            return
        raise Refused("The app is not accepting requests right now. `wingbeat apps logs` shows why.")

    async def _connect(self, port: int, *, h2c: bool, reuse: bool) -> Http1 | Http2:
        try:
            return await self._pool.acquire(port, Http2 if h2c else Http1, reuse=reuse)
        finally:
            self._directory.reached(port)


def tokens(headers: Headers, name: bytes) -> set[bytes]:
    """The lowercase items of a comma-separated header."""
    return {item.strip().lower() for key, value in headers if key == name for item in value.split(b",")}


def _end_to_end(headers: Headers) -> Headers:
    dropped = HOP_BY_HOP | (tokens(headers, b"connection") - {b"host", b"content-length"})
    return [item for item in headers if item[0] not in dropped]


def _from_peer(headers: Headers, *, trusted: bool = False) -> Headers:
    return [item for item in headers if not STRIPPED[trusted].fullmatch(item[0])]


class Question:
    """The body of a request, and whether its client is still there."""

    def __init__(self, receive: Receive) -> None:
        self._receive = receive
        self._kept: deque[Any] = deque()
        self._coming: asyncio.Future[Any] | None = None

    async def next(self) -> Any:
        """The next message of ASGI."""
        return self._kept.popleft() if self._kept else await self._read()

    async def _read(self) -> Any:
        """Being cancelled loses no message."""
        self._coming = self._coming or asyncio.ensure_future(self._receive())
        message = await asyncio.shield(self._coming)
        self._coming = None
        return message

    async def unless_gone(self, work: Coroutine[Any, Any, Result]) -> Result:
        """Do this while the client waits. Raises Answered when it does not any more."""
        working, gone = asyncio.ensure_future(work), asyncio.ensure_future(self._gone())
        try:
            await asyncio.wait([working, gone], return_when=asyncio.FIRST_COMPLETED)
            if not working.done():
                raise Answered
            return working.result()
        finally:
            for task in (working, gone):
                task.cancel()
            await asyncio.gather(working, gone, return_exceptions=True)

    async def _gone(self) -> None:
        """Looks one part ahead at most: a large body waits where it is."""
        while not self._kept or self._kept[-1]["type"] != "http.disconnect":
            if self._kept and self._kept[-1].get("more_body"):
                await asyncio.Event().wait()
            message = await self._read()
            # Some servers say more than once that a body has ended.
            if not self._kept or message["type"] == "http.disconnect":
                self._kept.append(message)


class _Exchange:
    """The answer of one request."""

    def __init__(self, scope: Scope, send: Send) -> None:
        self._scope, self._send = scope, send
        self.route: Any = None
        self._cookies: Headers = []
        self._status = self._length = 0
        self._begun = asyncio.get_running_loop().time()

    async def say(self, status: int, text: str, *headers: tuple[bytes, bytes], kind: bytes = b"text/plain") -> None:
        """An answer of our own. Raises Answered."""
        if self._status:
            # Half of an answer cannot be taken back: the connection is ended, so that nobody takes it for a whole one.
            raise ConnectionAbortedError
        self._status = status
        body = b"" if self._scope["method"] == "HEAD" else text.encode()
        length = [] if status == 204 else [(b"content-length", str(len(text.encode())).encode())]
        all_headers = [(b"content-type", kind), *length, *headers] if text else [*length, *headers]
        await self._send({"type": "http.response.start", "status": status, "headers": all_headers})
        await self._send({"type": "http.response.body", "body": body})
        raise Answered

    async def respond(self, response: forward_auth.AuthResponse) -> None:
        """Raises Answered."""
        headers = dict(_end_to_end([(name.encode(), value.encode()) for name, value in response.headers.items()]))
        kind = headers.pop(b"content-type", b"text/plain")
        await self.say(response.status, response.text, *headers.items(), kind=kind)

    def known_as(self, headers: Headers) -> str:
        """What a client that comes again is known by: 16 hex digits, which a new one gets with its answer."""
        cookies = b";".join(value for name, value in headers if name == b"cookie")
        if found := re.search(rb"(?:^|;) *%b=([0-9a-f]{16})(?:;|$)" % STICKY_COOKIE.encode(), cookies):
            return found[1].decode()
        new = secrets.token_hex(8)
        self._cookies = [(b"set-cookie", f"{STICKY_COOKIE}={new}; Path=/; HttpOnly".encode())]
        return new

    async def _inform(self, status: int, headers: Headers) -> None:
        if inform := self._scope.get("inform"):
            await inform(status, _end_to_end(headers))
        elif status == 103:  # The only interim response that hypercorn can send.
            links = [value for name, value in headers if name == b"link"]
            await self._send({"type": "http.response.early_hint", "links": links})

    async def relay(self, upstream: Http1 | Http2, asked: Question, found: Found, *, has_body: bool) -> None:
        """Both directions at once, until the answer is complete or the client has gone."""
        answer = asyncio.ensure_future(self._answer(upstream, found))
        question = asyncio.ensure_future(self._question(upstream, asked, has_body))
        try:
            await asyncio.wait([answer, question], return_when=asyncio.FIRST_COMPLETED)
            if question.done() and not question.cancelled() and question.exception() is not None and not answer.done():
                # It refused the rest of the body; what it says about that counts.
                with contextlib.suppress(Reset, OSError, TimeoutError):
                    await asyncio.wait_for(asyncio.shield(answer), 5)
            if answer.done():
                answer.result()
        finally:
            for task in (answer, question):
                task.cancel()
            await asyncio.gather(answer, question, return_exceptions=True)

    async def _question(self, upstream: Http1 | Http2, asked: Question, has_body: bool) -> None:
        """Ends when the client has gone."""
        while (message := await asked.next())["type"] != "http.disconnect":
            if has_body:
                last = not message.get("more_body")
                await upstream.send(
                    message.get("body", b""), last=last, trailers=_from_peer(message.get("trailers", []))
                )
                has_body = not last

    async def _answer(self, upstream: Http1 | Http2, found: Found) -> None:
        limits = found.route.timeouts
        events = upstream.events(self._inform)
        first: float | None = min((x for x in (limits.first_byte, limits.idle) if x), default=None)
        trailers, early = False, list[tuple[bytes, bytes]]()
        while True:
            event, value = await asyncio.wait_for(anext(events), first if not self._status else limits.idle or None)
            if event == "head":
                if value[0] == 101 and not self._scope.get("upgrade"):
                    raise Reset
                self._status, headers = value
                headers = headers if self._status == 101 else _end_to_end(headers)
                if self._status in BODYLESS_STATUSES:
                    # Some HTTP/2 clients would treat the missing body as a truncated one.
                    headers = [item for item in headers if item[0] != b"content-length"]
                headers = without_server_cookies(headers) + self._cookies
                if found.prefix:
                    headers = moved(headers, found.prefix, dict(self._scope["headers"]).get(b"host", b""))
                kind = dict(headers).get(b"content-type", b"")
                bodyless = is_bodyless(self._scope["method"].encode(), self._status)
                trailers = kind.startswith(b"application/grpc") and not bodyless
                if trailers and upstream.complete:
                    # An error, said in the head alone. Here it follows an empty body.
                    early = [item for item in headers if item[0].startswith(b"grpc-")]
                    headers = [item for item in headers if item not in early]
                trailers = trailers or self._scope["http_version"] != "2"
                start = {"type": "http.response.start", "status": self._status, "headers": headers}
                await self._send(start | ({"trailers": True} if trailers else {}))
            elif event == "body":
                self._length += len(value)
                await self._send({"type": "http.response.body", "body": value, "more_body": True})
            else:
                await self._send({"type": "http.response.body", "body": b""})
                if trailers:
                    await self._send(
                        {"type": "http.response.trailers", "headers": early + value, "more_trailers": False}
                    )
                return

    def note(self, public: bool) -> dict[str, Any]:
        """For the access log, by the names of its columns."""
        sent = dict(self._scope["headers"])
        route = self.route
        return {
            "door": "public" if public else "internal",
            "app": f"{route.app.org}/{route.app}/{route.revision}" if route else None,
            "status": self._status,
            "method": self._scope["method"],
            "host": sent.get(b"host", b"").decode("latin-1"),
            "path": self._scope["raw_path"].decode("latin-1"),
            "ms": round((asyncio.get_running_loop().time() - self._begun) * 1000),
            "sent": self._length,
            "client": (self._scope.get("client") or ("",))[0],
        }


def moved(headers: Headers, prefix: str, host: bytes) -> Headers:
    """What an app says of places on its own host, moved under the path that it is reached at."""
    under = prefix.encode("latin-1")

    def place(path: bytes) -> bytes:
        inside = path == under or path.startswith((under + b"/", under + b"?", under + b"#"))
        return path if inside else under + path

    found = []
    for name, value in headers:
        if name == b"location":
            origin = re.match(rb"[a-zA-Z]+://([^/?#]*)", value)
            if origin and origin[1] == host:
                rest = value[origin.end() :]
                value = origin[0] + place(rest if rest.startswith(b"/") else b"/" + rest)
            elif value.startswith(b"/") and not value.startswith(b"//"):
                value = place(value)
        elif name == b"set-cookie":
            value = re.sub(rb"(?i)(;\s*path=)(/[^;]*)", lambda match: match[1] + place(match[2]), value)
        found.append((name, value))
    return found
