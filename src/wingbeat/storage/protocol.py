"""Where blobs live (inputs, outputs, bundles, reports, raw data): one object store under one base URI.

A URI is a bare absolute path (the default: a folder) or `s3://bucket/key` and its like. `local:///abs/path` and
`file:///abs/path` are read as the bare path. Why bare paths: docs/decisions/0003-raw-data.md.
"""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Sequence
from typing import Protocol

import msgspec


class ObjectInfo(msgspec.Struct, frozen=True):
    size: int
    """Bytes."""
    modified_at: dt.datetime


class ObjectMissing(Exception):
    """No object has that URI."""


class OutsideStorage(Exception):
    """The URI is outside the server's storage, so the server neither reads nor writes it."""


class StorageUnavailable(Exception):
    """The storage is unreachable or full. The message gives the cause and the remedy."""


class StorageUnusable(StorageUnavailable):
    """The set-up of the storage is wrong; found out before anything is done with it."""

    def __init__(self, storage: str, message: str) -> None:
        super().__init__(message)
        self.storage = storage
        """Its base URI."""


def unreachable(uri: str, error: Exception) -> StorageUnavailable:
    """What a failed request to an object store is to whoever asked for `uri`, with the store's own answer: it says
    whether the key, the bucket or the network is at fault."""
    return StorageUnavailable(f"{uri} is unavailable: {answer_of(error)}")


def answer_of(error: Exception) -> str:
    """What an object store said, in one line. S3 answers in XML, with much around the two parts that help."""
    text = " ".join(str(error).split("\n\n")[0].split()) or repr(error)
    parts = [found.group(1) for tag in ("Code", "Message") if (found := re.search(f"<{tag}>([^<]+)</{tag}>", text))]
    return ": ".join(parts) if parts else text[:400]


class EntryUnusable(StorageUnavailable):
    """One file or folder cannot be read or removed, as when it belongs to another user. The others are unaffected."""


class StorageFull(StorageUnavailable):
    """No space is left (or the quota is used up); what was being written is not there."""


class RequestRefused(StorageUnavailable):
    """An object store has denied access to one object or prefix."""


def is_outage(error: StorageUnavailable) -> bool:
    """Whether the same request is likely to succeed later without anyone's help."""
    return not isinstance(error, (EntryUnusable, StorageFull, RequestRefused))


MAX_READ_BYTES = 256 * 1024 * 1024
"""Of one inputs.pb or outputs.pb. Larger values belong in files."""
ELSEWHERE = "the server's only storage location. Another is set with the server option --storage URI"
"""What OutsideStorage says after the place that is."""


class Storage(Protocol):
    """The server's object storage: a folder or a bucket."""

    base_uri: str
    """The root of all the server's objects, without a trailing slash."""
    raw_data_prefix: str
    """Default prefix for raw data of runs."""

    async def check(self) -> None:
        """Raise StorageUnavailable if the storage cannot be used with its settings."""

    def join(self, *parts: str) -> str:
        """Return a URI below `base_uri`. A part may contain slashes. Raises OutsideStorage for `..` or an empty path
        element."""

    def relative(self, uri: str) -> str | None:
        """The path below `base_uri`; None for a URI that is elsewhere."""

    async def get(self, uri: str, *, limit: int = 0) -> bytes:
        """Read a whole object. Raises ObjectMissing, OutsideStorage, or ValueError if it is larger than `limit` bytes
        (0 is no limit)."""

    async def get_range(self, uri: str, start: int, length: int) -> bytes:
        """At most `length` bytes from `start`. Raises ObjectMissing, OutsideStorage."""

    async def put(self, uri: str, data: bytes) -> None:
        """Write the whole object, atomically and durably."""

    async def head(self, uri: str) -> ObjectInfo:
        """Raises ObjectMissing."""

    async def existing(self, *uris: str) -> set[str]:
        """Return those of `uris` that exist, checked together."""

    async def copy(self, source: str, target: str) -> None:
        """Raises ObjectMissing; the target is replaced atomically."""

    async def list(self, prefix: str) -> list[str]:
        """The URIs of all objects in the folder `prefix` and below it, sorted; empty where there is none."""

    async def sizes(self, *uris: str) -> Sequence[dict[str, int]]:
        """For each file or folder, the bytes of its objects by relative name. A file's own name is empty. The result
        is empty for what is missing or outside the storage."""

    async def written_after(self, uri: str, since: dt.datetime) -> str:
        """The URI of something in this file or folder that was modified after `since`, or empty."""

    async def stored(self) -> dict[str, ObjectInfo]:
        """List all objects, by URI."""

    async def delete_prefix(self, prefix: str) -> int:
        """Remove the object `prefix` or all objects below it; the number removed. The base itself is refused."""
