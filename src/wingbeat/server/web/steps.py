"""The step stream: `ActionsService.Enqueue` and `WatchForUpdates` in one full-duplex request.

The task sends a `WatchForUpdatesRequest` and then `EnqueueRequest`s, each after its length. Each chunk of the response
is a `WatchForUpdatesResponse`. Besides those of the watch, there are updates without a phase: one confirms a child, and
one with an error refuses a child or trace. The watch itself confirms a trace, once its record is committed.

The client is sdk/replay/step_stream.py. See docs/decisions/0051-step-stream.md.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, suppress
from functools import cached_property
from typing import Any

from connectrpc.errors import ConnectError
from connectrpc.request import Headers, RequestContext
from flyteidl2.actions.actions_service_pb2 import WatchForUpdatesResponse

from wingbeat.auth import caller
from wingbeat.control.rpc.codec import ProtobufCodec, endpoint_of
from wingbeat.control.rpc.errors import InvalidRequest, Unsupported
from wingbeat.control.rpc.limits import request_limit, too_large
from wingbeat.sdk.replay.contract import LENGTH_BYTES, STEPS_PATH
from wingbeat.server.web.asgi import Receive, Scope, Send

ACTIONS_PATH = "/flyteidl2.actions.ActionsService"
PARALLEL_REQUESTS = 20
"""Of one stream, as the SDK's controller sends. The server reads no further message while so many are in progress."""


def with_step_stream(services: list[Any]) -> list[Any]:
    return [*services, *(StepService(each) for each in services if each.path == ACTIONS_PATH)]


class _Method:
    """An RPC of a mounted service. A call passes all interceptors, such as authorization, that a request would."""

    def __init__(self, service: Any, name: str) -> None:
        self._endpoint = endpoint_of(service, name)
        self._context = RequestContext(method=self._endpoint.method, http_method="POST", request_headers=Headers())

    def parse(self, data: bytes) -> Any:
        return ProtobufCodec().decode(data, self._endpoint.method.input())

    def call(self, request: Any) -> Any:
        return self._endpoint.function(request, self._context)


class StepService:
    """The ASGI application of the stream. It has no rule of its own about steps or callers."""

    path = STEPS_PATH.rpartition("/")[0]

    def __init__(self, actions: Any) -> None:
        self._actions = actions

    @cached_property
    def _methods(self) -> tuple[_Method, _Method]:
        """On first use, when the service has all its interceptors."""
        return _Method(self._actions, "WatchForUpdates"), _Method(self._actions, "Enqueue")

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if (scope["method"], scope["path"]) != ("POST", STEPS_PATH):
            raise Unsupported(f"this server has only POST {STEPS_PATH}")
        watch, enqueue = self._methods
        limit = request_limit(f"{ACTIONS_PATH}/Enqueue", b"", caller())
        async with aclosing(_messages(receive, limit)) as messages:
            if (first := await anext(messages, None)) is None:
                raise InvalidRequest("the stream must begin with the parent action to watch")
            async with aclosing(watch.call(watch.parse(first))) as updates:
                update = await anext(updates)  # A refused watch is still an ordinary error response.
                await send({"type": "http.response.start", "status": 200, "headers": [(b"connection", b"close")]})
                stream = _Stream(enqueue, send)
                await stream.tell(update)
                with suppress(asyncio.CancelledError):  # A server that stops ends its streams this way.
                    await stream.serve(messages, updates)
        await send({"type": "http.response.body", "body": b""})


class _Stream:
    """One open stream. It ends with either of its directions, and finishes each request that it has begun."""

    def __init__(self, enqueue: _Method, send: Send) -> None:
        self._enqueue, self._send = enqueue, send
        self._requests: set[asyncio.Task[None]] = set()
        self._slots = asyncio.Semaphore(PARALLEL_REQUESTS)
        self._is_open = True

    async def tell(self, response: Any) -> None:
        if self._is_open:
            await self._send({"type": "http.response.body", "body": response.SerializeToString(), "more_body": True})

    async def serve(self, messages: AsyncIterator[bytes], updates: AsyncIterator[Any]) -> None:
        directions = asyncio.create_task(self._read(messages)), asyncio.create_task(self._write(updates))
        try:
            ended, _ = await asyncio.wait(directions, return_when=asyncio.FIRST_COMPLETED)
            if (error := ended.pop().exception()) and not isinstance(error, ConnectError):
                raise error  # After any other, the task repeats its requests with the SDK, and gets the error there.
        finally:
            self._is_open = False
            for each in directions:
                each.cancel()
            await asyncio.shield(asyncio.gather(*directions, *self._requests, return_exceptions=True))

    async def _write(self, updates: AsyncIterator[Any]) -> None:
        async for update in updates:
            await self.tell(update)

    async def _read(self, messages: AsyncIterator[bytes]) -> None:
        async for message in messages:
            request = self._enqueue.parse(message)
            await self._slots.acquire()
            self._requests.add(task := asyncio.create_task(self._answer(request)))
            task.add_done_callback(self._requests.discard)

    async def _answer(self, request: Any) -> None:
        answer = WatchForUpdatesResponse()
        answer.action_update.action_id.name = request.action.action_id.name
        try:
            try:
                await self._enqueue.call(request)
            except ConnectError as error:
                answer.action_update.error.code = error.code.value
            if answer.action_update.HasField("error") or not request.action.HasField("trace"):
                await self.tell(answer)
        finally:
            self._slots.release()


async def _messages(receive: Receive, limit: int) -> AsyncGenerator[bytes, None]:
    buffer = bytearray()
    while (event := await receive())["type"] == "http.request":
        buffer += event.get("body", b"")
        while len(buffer) >= LENGTH_BYTES:
            if (length := int.from_bytes(buffer[:LENGTH_BYTES])) > limit:
                raise too_large("a message of the stream", limit)
            if len(buffer) < (end := LENGTH_BYTES + length):
                break
            yield bytes(buffer[LENGTH_BYTES:end])
            del buffer[:end]
        if not event.get("more_body"):
            return
