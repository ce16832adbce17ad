"""Limits the open RPC streams, each of which holds a connection and a subscription."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from typing import Any

from connectrpc.code import Code
from connectrpc.errors import ConnectError

from wingbeat.auth import caller

MAX_STREAMS = 20_000
MAX_USER_STREAMS = 1_000
"""Tasks are exempt: a run has one stream for each waiting parent."""


class StreamLimit:
    """A Connect interceptor. One instance serves all services."""

    def __init__(self) -> None:
        self._total = 0
        self._by_user = Counter[str]()

    async def intercept_server_stream(
        self, call_next: Callable[[Any, Any], Any], request: Any, ctx: Any
    ) -> AsyncIterator[Any]:
        user = "" if caller().workload else caller().name
        if user and self._by_user[user] >= MAX_USER_STREAMS:
            raise _exhausted(user, MAX_USER_STREAMS)
        if self._total >= MAX_STREAMS:
            raise _exhausted("the server", MAX_STREAMS)
        self._total += 1
        self._by_user[user] += 1
        try:
            async with aclosing(call_next(request, ctx)) as stream:
                async for message in stream:
                    yield message
        finally:
            self._total -= 1
            self._by_user[user] -= 1
            if not self._by_user[user]:
                del self._by_user[user]


def _exhausted(who: str, limit: int) -> ConnectError:
    message = f"{who} has reached the limit of {limit} open streams; close some watches or log tails, then retry"
    return ConnectError(Code.RESOURCE_EXHAUSTED, message)


STREAM_LIMIT = StreamLimit()
