"""Reads of an object or of a range of it, in constant memory."""

from __future__ import annotations

import email.utils
import re
from collections.abc import Iterator
from http import HTTPStatus
from typing import Any

import obstore
from obstore import exceptions

from wingbeat.storage.proxy.documents import S3Error
from wingbeat.storage.proxy.exchange import Exchange

STANDARD_ATTRIBUTES = ("Content-Type", "Content-Encoding", "Content-Language", "Content-Disposition", "Cache-Control")
METADATA = "x-amz-meta-"
BLOCK = 1 << 20
_RANGE = re.compile(r"bytes=(?:([0-9]{1,18})-([0-9]{0,18})|-([0-9]{1,18}))")


def send_object(store: Any, path: str, exchange: Exchange, block_size: int) -> None:
    """Answer a GET or a HEAD. Raises S3Error, and obstore's errors."""
    is_head = exchange.method == "HEAD"
    options: Any = {"head": True} if is_head else _range_option(store, path, exchange.headers.get("Range", ""))
    for header in ("If-Match", "If-None-Match"):
        if header in exchange.headers:
            options[header.lower().replace("-", "_")] = exchange.headers[header]
    try:
        result = _get(store, path, options)
    except exceptions.NotModifiedError:
        exchange.begin(HTTPStatus.NOT_MODIFIED, {})
        return
    meta = result.meta
    start, end = result.range
    headers = {
        (name if name in STANDARD_ATTRIBUTES else METADATA + name): value for name, value in result.attributes.items()
    }
    headers["Content-Length"] = str(meta["size"] if is_head else end - start)
    headers["Last-Modified"] = email.utils.formatdate(meta["last_modified"].timestamp(), usegmt=True)
    headers["ETag"] = meta["e_tag"] or ""
    headers["Accept-Ranges"] = "bytes"
    if "range" in options:
        headers["Content-Range"] = f"bytes {start}-{end - 1}/{meta['size']}"
    exchange.begin(HTTPStatus.PARTIAL_CONTENT if "range" in options else HTTPStatus.OK, headers)
    if not is_head:
        for block in _blocks(store, path, result, block_size):
            exchange.write(block)


def content(store: Any, path: str, wanted: str) -> Iterator[memoryview]:
    """`wanted` is the value of a Range header, or empty. Raises S3Error, and obstore's errors."""
    return _blocks(store, path, _get(store, path, _range_option(store, path, wanted)))


def _range_option(store: Any, path: str, wanted: str) -> dict[str, Any]:
    """As in S3, a header that is not one valid range means the whole object."""
    match = _RANGE.fullmatch(wanted)
    if match is None:
        return {}
    first, last, suffix = match.groups()
    if suffix:  # Azure has no such ranges.
        return {"range": {"offset": max(0, obstore.head(store, path)["size"] - int(suffix))}}
    if not last:
        return {"range": {"offset": int(first)}}
    return {"range": (int(first), int(last) + 1)} if int(first) <= int(last) else {}


def _get(store: Any, path: str, options: Any) -> Any:
    try:
        return obstore.get(store, path, options=options)
    except exceptions.GenericError:
        if wanted := options.get("range"):
            start = wanted["offset"] if isinstance(wanted, dict) else wanted[0]
            if start >= obstore.head(store, path)["size"]:
                message = f"{path} ends before byte {start}"
                raise S3Error(HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE, "InvalidRange", message) from None
        raise


def _blocks(store: Any, path: str, result: Any, block_size: int = BLOCK) -> Iterator[memoryview]:
    """Resumes while there is progress, because a slow reader outlasts the timeout of one request."""
    etag = result.meta["e_tag"]
    position, end = result.range
    while position < end:
        start = position
        try:
            for block in result.stream(min_chunk_size=block_size):
                position += len(block)
                yield memoryview(block)
            return
        except exceptions.GenericError:
            if position == start:
                raise
        if position < end:
            result = obstore.get(store, path, options={"range": (position, end), "if_match": etag})
