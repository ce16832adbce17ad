"""Routing, authorization and errors. Errors have the JSON form of Connect's."""

from __future__ import annotations

import asyncio
import gzip
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import msgspec
from connectrpc.code import Code

from wingbeat.auth import Role, caller
from wingbeat.control.rpc.errors import InvalidRequest, Missing, NotNow, connect_error
from wingbeat.server.console.query import Query
from wingbeat.server.pages.responses import Answer, Problem, read_request
from wingbeat.server.web.asgi import Receive, Scope, Send
from wingbeat.storage.protocol import StorageUnavailable

PREFIX = "/wingbeat/v1"
Handler = Callable[[Query], Awaitable[Any]]
_COMPRESS_FROM = 16 * 1024
_STATUS = {
    Code.INVALID_ARGUMENT: 400,
    Code.FAILED_PRECONDITION: 400,
    Code.PERMISSION_DENIED: 403,
    Code.NOT_FOUND: 404,
    Code.UNAVAILABLE: 503,
}


class ConsoleApi:
    """Handlers in `unscoped` must themselves leave out the projects that the caller may not see."""

    def __init__(self, unscoped: Mapping[str, Handler], scoped: Mapping[str, Handler]) -> None:
        self._unscoped, self._scoped = unscoped, scoped

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            handler, query = self._route(scope)
            result = await handler(query)
            answer = result if isinstance(result, Answer) else await _json(result, scope)
        except Exception as error:
            known = connect_error(NotNow(str(error)) if isinstance(error, StorageUnavailable) else error, PREFIX)
            body = msgspec.json.encode({"code": known.code.value, "message": known.message})
            answer = Answer(body, "application/json", status=_STATUS.get(known.code, 500))
        await answer.send(send, head=scope["method"] == "HEAD")

    def _route(self, scope: Scope) -> tuple[Handler, Query]:
        if scope["method"] not in ("GET", "HEAD"):
            raise InvalidRequest(f"{PREFIX} is read-only; use GET")
        try:
            request = read_request(scope)
            query = msgspec.convert(request.query, Query, strict=False)
        except (ValueError, Problem) as error:
            raise InvalidRequest(f"invalid parameter: {error}") from None
        match request.segments[2:]:
            case [resource] if resource in self._unscoped:
                return self._unscoped[resource], query
            case [project, domain, resource] if resource in self._scoped:
                caller().require(Role.VIEWER, project)
                return self._scoped[resource], msgspec.structs.replace(query, project=project, domain=domain)
        raise Missing(f"path not found; under {PREFIX}/PROJECT/DOMAIN there are: {', '.join(self._scoped)}")


async def _json(value: Any, scope: Scope) -> Answer:
    body = msgspec.json.encode(value)
    if len(body) < _COMPRESS_FROM or b"gzip" not in dict(scope["headers"]).get(b"accept-encoding", b""):
        return Answer(body, "application/json")
    body = await asyncio.to_thread(gzip.compress, body, 1)
    return Answer(body, "application/json", more=((b"content-encoding", b"gzip"),))
