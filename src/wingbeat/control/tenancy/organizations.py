"""Unknown organizations mean the default one.

Unless configured, the SDK takes the organization from the server's host name: `flyte` for flyte.example.com, `10` for
10.0.0.1. An organization exists once a project has been created in it.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import aclosing
from functools import cache
from typing import Any

from google.protobuf.message import Message

from wingbeat.control.rpc.codec import intercept
from wingbeat.database import Database
from wingbeat.resources import DEFAULT_ORG

_DEPTH = 5
"""How deep identifiers are nested in requests. The limit keeps literals and types out of the search."""
_HOST_LABEL = re.compile(r"[\w-]+")
"""Other values are left for the services to reject."""


@cache
def _fields(descriptor: Any, depth: int) -> frozenset[str]:
    """The fields of a message type that are an organization or may contain one."""
    if not depth or descriptor.GetOptions().map_entry or descriptor.name == "Literal":
        return frozenset()
    return frozenset(
        field.name
        for field in descriptor.fields
        if (_fields(field.message_type, depth - 1) if field.message_type else field.name in ("org", "organization"))
    )


def _others(message: Any, depth: int = _DEPTH) -> Iterator[tuple[Any, str]]:
    """Each message and field name with an organization other than the default."""
    for name in _fields(message.DESCRIPTOR, depth):
        value = getattr(message, name)
        if isinstance(value, str):
            if value != DEFAULT_ORG and _HOST_LABEL.fullmatch(value):
                yield message, name
        elif not isinstance(value, Message):
            for each in value:
                yield from _others(each, depth - 1)
        elif message.HasField(name):
            yield from _others(value, depth - 1)


async def resolve_organizations(database: Database, request: Any) -> None:
    if request.DESCRIPTOR.name != "CreateProjectRequest" and (others := list(_others(request))):
        rows = await database.read(lambda c: c.query("SELECT DISTINCT org FROM projects"))
        known = {row[0] for row in rows}
        for message, name in others:
            if getattr(message, name) not in known:
                setattr(message, name, DEFAULT_ORG)


class _Interceptor:
    def __init__(self, database: Database) -> None:
        self._database = database

    async def intercept_unary(self, call_next: Callable[[Any, Any], Awaitable[Any]], request: Any, ctx: Any) -> Any:
        await resolve_organizations(self._database, request)
        return await call_next(request, ctx)

    async def intercept_server_stream(
        self, call_next: Callable[[Any, Any], Any], request: Any, ctx: Any
    ) -> AsyncIterator[Any]:
        await resolve_organizations(self._database, request)
        async with aclosing(call_next(request, ctx)) as stream:
            async for message in stream:
                yield message


def accept_any_organization(services: Iterable[Any], database: Database) -> None:
    for service in services:
        intercept(service, _Interceptor(database))
