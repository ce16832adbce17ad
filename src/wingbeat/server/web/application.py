"""The ASGI application of one port: it gates, authorizes, dispatches and limits requests.

Each request is a tracked task. A client that disconnects cancels its stream's handler at once. A server that stops
cancels the streams first, and gives the other requests a grace period.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Protocol

from connectrpc.code import Code
from connectrpc.errors import ConnectError

from wingbeat.auth import UNRESTRICTED, Principal, Role, acting_as
from wingbeat.auth.rules import RPC_RULES, Rule
from wingbeat.concurrency.readers import reading
from wingbeat.control.rpc.errors import connect_error
from wingbeat.control.rpc.limits import LARGE, current_limit, request_limit, too_large
from wingbeat.sdk.replay.contract import STEPS_PATH
from wingbeat.server.web.asgi import (
    HTTP_STATUS,
    MAX_BUFFERED,
    TEXT,
    ASGIApp,
    Message,
    Receive,
    Scope,
    Send,
    buffered,
    content_type_of,
    discard_body,
    refuse,
    respond,
    respond_error,
)
from wingbeat.server.web.gate import Gate
from wingbeat.server.web.idempotency import Idempotency
from wingbeat.server.web.routing import Router

Dispatch = Callable[[Principal, Scope, Receive, Send], Awaitable[None]]
Admit = Callable[[Scope, Receive, Send, Dispatch], Awaitable[None]]
"""Resolves the caller of a request and dispatches it, or answers with a refusal."""

MAX_BODY_BYTES = LARGE
"""Of a request to a service, before and (apart) after decompression. Inline inputs are at most 10 MB."""
STREAM_SLICE = 0.002
"""Seconds for which a stream with many messages at hand keeps the event loop."""
_DISPATCHED = "wingbeat.dispatched"
_READS_OF_RUNS = (
    "ActionsService/WatchForUpdates",
    "ArtifactService/GetArtifact",
    "ProjectService/GetProject",
    "SettingsService/GetSettings",
    "StateService/Get",
    "StateService/Watch",
    "TaskService/GetTaskDetails",
    ".RunService/GetActionDetails",
    ".RunService/WatchActionDetails",
)
"""They need only the viewer role, but tasks and submissions wait for them. Each concerns one object."""


class ServiceApp(Protocol):
    """A generated application: serves every path below `path`."""

    @property
    def path(self) -> str: ...

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None: ...


def admit_everyone(scope: Scope, receive: Receive, send: Send, dispatch: Dispatch) -> Awaitable[None]:
    return dispatch(UNRESTRICTED, scope, receive, send)


class Application:
    """`services` are mounted at their own paths. `pages` go to a `Router`, which `admit` finds in the scope."""

    def __init__(
        self,
        services: Iterable[ServiceApp],
        pages: Iterable[tuple[str, ASGIApp]] = (),
        *,
        max_body: int = MAX_BODY_BYTES,
        admit: Admit = admit_everyone,
    ) -> None:
        self._admit = admit
        self._services = {app.path: app for app in services}
        self._router = Router(pages)
        self._max_body = max_body
        self.gate: Gate | None = None
        self.idempotency: Idempotency | None = None
        self._requests: dict[asyncio.Task[Any], bool] = {}
        """Requests being served, and whether each is in the middle of a streamed answer."""

    @property
    def in_flight(self) -> int:
        return len(self._requests)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return None
        if refused := self.gate.refuse_request(scope) if self.gate else "":
            return await refuse(scope, receive, send, 403, Code.PERMISSION_DENIED, refused)
        if self.gate and (redirect := self.gate.redirect(scope)):
            return await respond(send, 303, b"", TEXT, *redirect)
        if not all(value.isascii() for _, value in scope["headers"]):
            scope["headers"] = [(n, _ascii_cookies(v) if n == b"cookie" else v) for n, v in scope["headers"]]
        if not all(value.isascii() for _, value in scope["headers"]):
            if scope.get("http_version") == "2":
                await discard_body(receive)
            return await respond(send, 400, b"a header of this request is not text\n", TEXT)
        scope["router"] = self._router
        try:
            return await self._admit(scope, receive, send, self._dispatch)
        except Exception as error:
            if scope.get(_DISPATCHED):
                raise
            with acting_as(Principal("")):
                return await _report(error, scope, send)

    async def _dispatch(self, principal: Principal, scope: Scope, receive: Receive, send: Send) -> None:
        path: str = scope["path"]
        scope[_DISPATCHED] = True
        with acting_as(principal):
            if (service := self._services.get(path.rpartition("/")[0])) is not None:
                limit = min(request_limit(path, content_type_of(scope), principal), self._max_body)
                current_limit.set(limit)
                if path == STEPS_PATH:  # It limits each message instead.
                    limit = sys.maxsize
                rule = RPC_RULES.get(path)
                with reading(_is_for_viewers(rule) and not path.endswith(_READS_OF_RUNS)):
                    return await self._serve(service, rule, scope, receive, send, limit)
            if path.startswith("/flyteidl2."):
                message = f"this server does not implement {path[1:].partition('/')[0][:200]}"
                return await refuse(scope, receive, send, 501, Code.UNIMPLEMENTED, message)
            if (endpoint := self._router.find(scope)) is not None:
                if scope.get("http_version") == "2":
                    # A handler may respond without reading the body; see `refuse`.
                    _, receive = await buffered(receive, endpoint.route.upload_limit or MAX_BUFFERED)
                with reading(_is_for_viewers(endpoint.route.rule)):
                    return await self._serve(endpoint, endpoint.route.rule, scope, receive, send, self._max_body)
        return await refuse(scope, receive, send, 404, Code.NOT_FOUND, f"path not found: {path[:200]}")

    async def _serve(self, app: Any, rule: Rule | None, scope: Scope, receive: Receive, send: Send, limit: int) -> None:
        if self.idempotency and rule and rule.changes:
            app = self.idempotency.wrap(app, scope)
        task = asyncio.current_task()
        assert task is not None
        self._requests[task] = False
        gone = started = False
        received, yielded_at = 0, time.monotonic()
        length = next((int(v) for n, v in scope["headers"] if n == b"content-length" and v.isdigit()), 0)

        async def limited_receive() -> Message:
            nonlocal gone, received
            if length > limit:
                raise too_large(f"the request {scope['path'][:200]}", limit)
            message = await receive()
            if message["type"] == "http.request":
                received += len(message.get("body", b""))
                if received > limit:
                    if message.get("more_body", False):
                        await discard_body(receive)
                    raise too_large(f"the request {scope['path'][:200]}", limit)
            elif message["type"] == "http.disconnect" and not gone:
                gone = True
                # The generated applications look at this only before their next message.
                if self._requests.get(task):
                    task.cancel()
            return message

        async def noted_send(message: Message) -> None:
            nonlocal started, yielded_at
            if gone:
                return
            started = True
            if message["type"] == "http.response.body":
                self._requests[task] = bool(message.get("more_body", False))
            elif message["type"] == "http.response.trailers":
                self._requests[task] = False
            await send(message)
            if self._requests.get(task) and time.monotonic() - yielded_at > STREAM_SLICE:
                await asyncio.sleep(0)  # `send` suspends only for a client that has fallen behind.
                yielded_at = time.monotonic()

        try:
            await app(scope, limited_receive, noted_send)
        except asyncio.CancelledError:
            if not gone:
                raise
        except Exception as error:
            if not started:
                await _report(error, scope, noted_send)
            elif not (gone and isinstance(error, ConnectError)):
                raise
        finally:
            self._requests.pop(task, None)

    async def drain(self, grace: float) -> None:
        """End the streams now, and what is left after `grace` seconds."""
        for task, streaming in list(self._requests.items()):
            if streaming:
                task.cancel()
        if self._requests:
            await asyncio.wait(list(self._requests), timeout=grace)
        left = list(self._requests)
        for task in left:
            task.cancel()
        if left:
            await asyncio.wait(left, timeout=1.0)


def _is_for_viewers(rule: Rule | None) -> bool:
    return rule is not None and rule.role is Role.VIEWER


async def _report(error: Exception, scope: Scope, send: Send) -> None:
    """Respond to an error that no handler has turned into a response."""
    known = connect_error(error, scope["path"][:200])
    await respond_error(scope, send, HTTP_STATUS.get(known.code, 500), known.code, known.message)


def _ascii_cookies(header: bytes) -> bytes:
    """Apps on the same host name can set any cookie. Ours are ASCII."""
    return b";".join(cookie for cookie in header.split(b";") if cookie.isascii()).strip()
