"""Paging by offset, which `database.paging` replaced."""

from __future__ import annotations

from typing import Any

from flyteidl2.common.list_pb2 import ListRequest
from msgspec.structs import replace

from wingbeat.control.artifacts import versions
from wingbeat.control.rpc import listing
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.database import Connection, Order, RecordQuery
from wingbeat.database.paging import Page

MAX_TOKEN = 15


def page(request: ListRequest) -> tuple[int, int]:
    return listing.limit_of(request), read_token(request.token)


def read_token(token: str) -> int:
    if token and not (token.isascii() and token.isdigit() and len(token) <= MAX_TOKEN):
        raise InvalidRequest(f"invalid page token {token[:60]!r}")
    return int(token or 0)


def next_token(rows: list[Any], limit: int, offset: int) -> str:
    if len(rows) <= limit:
        return ""
    del rows[limit:]
    return str(offset + limit)


def record_query(request: ListRequest, default_order: tuple[Order, ...], **scope: Any) -> RecordQuery:
    limit, offset = page(request)
    return replace(listing.record_selection(request, default_order, **scope), limit=limit + 1, offset=offset)


def select(
    c: Connection, parts: list[str], params: list[Any], *, newest_of_partition: bool, limit: int, offset: int
) -> list[Any]:
    wanted = Page(versions.NEWEST_FIRST, limit, str(offset))
    return versions.page_of_versions(c, parts, params, wanted, newest_of_partition=newest_of_partition)[0]


def groups(
    c: Connection, parts: list[str], params: list[Any], *, limit: int, offset: int
) -> list[tuple[Any, int, int | None]]:
    return versions.page_of_names(c, parts, params, Page(versions.NEWEST_FIRST, limit, str(offset)))[0]
