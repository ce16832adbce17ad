"""Wingbeat's own routes, over the SDK's connection and with its login.

Pods get this file before the SDK is probed, so it imports the SDK's modules only where it uses them.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from importlib import import_module
from typing import Any
from urllib.parse import quote, urlencode

from .errors import NotFound, RequestError, Unreachable, server_message

SERVER_HEADER = "wingbeat-server"
"""Response header of GetActionDetails, by which a client tells Wingbeat from other servers."""
_RPC_HEADERS = ("content-", "connect-", "accept-encoding")
SESSION = "flyte.remote._client.auth._session:SessionConfig"


def session_needs(*fields: str) -> tuple[str, ...]:
    """For reading these fields of `get_client().session_config`."""
    return (
        "def flyte._initialize:get_client",
        "attribute flyte.remote._client.controlplane:ClientSet.session_config",
        *(f"attribute {SESSION}.{field}" for field in fields),
    )


NEEDS = (
    *session_needs("endpoint", "http_client"),
    f"def {SESSION}.connect_kwargs",
    "def,attribute connectrpc.client:ResponseMetadata.headers",
    "def,attribute connectrpc.request:RequestContext.request_headers",
)


def accessed(accessor: Any) -> Any:
    """connectrpc's accessors are methods up to 0.10, and properties from 0.11."""
    return accessor() if callable(accessor) else accessor


class ActionRoutes:
    """The requests about one action. `details` must come first: as the innermost interceptor of that call, this object
    learns whether the server is Wingbeat, and the credentials that the SDK has sent. It can add them only to RPCs."""

    def __init__(self, action_id: Any) -> None:
        self._id, self.session = action_id, import_module("flyte._initialize").get_client().session_config
        self._credentials: dict[str, str] = {}
        self.is_wingbeat = False

    async def details(self) -> Any:
        from flyteidl2.workflow.run_service_connect import RunServiceClient
        from flyteidl2.workflow.run_service_pb2 import GetActionDetailsRequest

        options = self.session.connect_kwargs()
        client = RunServiceClient(**{**options, "interceptors": (*options["interceptors"], self)})
        return (await client.get_action_details(GetActionDetailsRequest(action_id=self._id))).details

    async def intercept_unary(self, call_next: Callable[[Any, Any], Awaitable[Any]], request: Any, ctx: Any) -> Any:
        sent = accessed(ctx.request_headers).items()
        self._credentials = {name: value for name, value in sent if not name.startswith(_RPC_HEADERS)}
        with import_module("connectrpc.client").ResponseMetadata() as metadata:
            response = await call_next(request, ctx)
        self.is_wingbeat = SERVER_HEADER in accessed(metadata.headers)
        return response

    async def get(self, resource: str, **query: object) -> Any:
        """The JSON of a route of the action's run. Raises RequestError, as `post` does."""
        run = self._id.run
        scope = f"{quote(run.project, safe='')}/{quote(run.domain, safe='')}"
        path = f"/wingbeat/v1/{scope}/{resource}?{urlencode({'run': run.name, **query}, safe=':,')}"
        return await self._request(self.session.http_client.get, path)

    async def post(self, path: str, body: Any) -> Any:
        return await self._request(self.session.http_client.post, path, content=json.dumps(body).encode())

    async def _request(self, send: Callable[..., Awaitable[Any]], path: str, **options: Any) -> Any:
        for may_renew in (True, False):
            headers = {**self._credentials, "content-type": "application/json"} if options else self._credentials
            try:
                response = await send(self.session.endpoint.rstrip("/") + path, headers=headers, **options)
                if response.status == 200:
                    return json.loads(response.content)
                if response.status != 401 or not may_renew:
                    break
                await self.details()  # The SDK renews its token.
            except Exception as error:
                raise Unreachable(f"request to {self.session.endpoint} failed: {error}") from None
        message = server_message(response.content) or f"{self.session.endpoint} returned HTTP {response.status}"
        kinds = {404: NotFound, 502: Unreachable, 503: Unreachable, 504: Unreachable}
        raise kinds.get(response.status, RequestError)(message)
