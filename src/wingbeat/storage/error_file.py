"""Reads an attempt's or trace's `error.pb`, however long its message is."""

from __future__ import annotations

import re

from flyteidl2.core.execution_pb2 import ContainerError, ErrorDocument
from google.protobuf.message import DecodeError

from wingbeat.storage.protocol import Storage

KEPT_BYTES = 14_000
"""Of each end of a long message. Together they fit into an action's status, which would shorten them again."""
_MARGIN = 4096
"""Room for the fields before and after the message."""
_ERROR, _CODE, _MESSAGE = 0x0A, 0x0A, 0x12
"""Wire tags of `ErrorDocument.error`, `ContainerError.code` and `ContainerError.message`."""


async def read_error_file(storage: Storage, uri: str, limit: int) -> bytes:
    """A serialized ErrorDocument. Of a file above `limit` bytes, only the two ends are read, and the middle of its
    message is left out. Raises ValueError if it is that large for another reason, and the errors of `Storage.get`."""
    try:
        return await storage.get(uri, limit=limit)
    except ValueError as too_large:
        try:
            return ErrorDocument(error=await _read_ends(storage, uri)).SerializeToString()
        except (ValueError, IndexError, DecodeError):
            raise too_large from None


async def _read_ends(storage: Storage, uri: str) -> ContainerError:
    head = await storage.get_range(uri, 0, _MARGIN + KEPT_BYTES)
    fields, end = _field(head, 0, _ERROR)
    message_at = _field(head, fields, _CODE)[1] if head[fields] == _CODE else fields
    first, last = _field(head, message_at, _MESSAGE)
    if last - first < 2 * KEPT_BYTES or not 0 <= end - last < _MARGIN:
        raise ValueError("the message is not what makes the file large")
    tail = await storage.get_range(uri, last - KEPT_BYTES, end - last + KEPT_BYTES)
    # Without the words at the cuts: a part of a credential would not be recognized and redacted.
    beginning = re.sub(rb"\S{1,1000}\Z", b"", head[first : first + KEPT_BYTES])
    ending = re.sub(rb"\A\S{1,1000}", b"", tail[:KEPT_BYTES])
    omitted = b"\n... %d bytes omitted ...\n" % (last - first - len(beginning) - len(ending))
    error = ContainerError.FromString(head[fields:message_at] + tail[KEPT_BYTES:])
    error.message = (beginning + omitted + ending).decode(errors="ignore")
    return error


def _field(data: bytes, at: int, tag: int) -> tuple[int, int]:
    """Where the content of the length-delimited field at `at` starts and ends."""
    if data[at] == tag:
        length = 0
        for index, byte in enumerate(data[at + 1 : at + 6]):
            length |= (byte & 0x7F) << 7 * index
            if byte < 0x80:
                return at + index + 2, at + index + 2 + length
    raise ValueError(f"no field with the tag {tag} at byte {at}")
