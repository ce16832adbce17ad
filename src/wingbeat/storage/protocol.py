"""Where blobs live (inputs, outputs, bundles, reports, raw data): one object store under one base URI.

A URI is a bare absolute path (the default: a folder) or `s3://bucket/key` and its like. `local:///abs/path` and
`file:///abs/path` are read as the bare path. Why bare paths: docs/decisions/0003-raw-data.md.
"""

from __future__ import annotations

import builtins
import datetime as dt
import re
from collections.abc import Sequence
from typing import NamedTuple, Protocol

import msgspec

from wingbeat.sdk.filesystem.walker import printable
from wingbeat.storage.answers import classify, is_odd_key


class ObjectInfo(msgspec.Struct, frozen=True):
    size: int
    """Bytes."""
    modified_at: dt.datetime


class SkippedFolder(NamedTuple):
    """A folder that cannot be read, or in a bucket holds a key which cannot be listed."""

    uri: str
    problem: str
    """It names the folder or the key."""
    hidden: bool
    """Whether the listing lacks the whole folder. Otherwise it lacks only names that sort no later than `0`."""
    remedy: str = "Remove that object with the bucket's own client"


class ObjectMissing(Exception):
    """No object has that URI."""


class OutsideStorage(Exception):
    """The URI is outside the server's storage, so the server neither reads nor writes it."""


class StorageUnavailable(Exception):
    """The storage is unreachable or full. The message gives the cause and the remedy."""

    def __init__(self, *args: object, answer: str = "") -> None:
        super().__init__(*args)
        self.answer = answer
        """The cause in a few words that are the same for each try. Empty if it is unknown."""


class StorageUnusable(StorageUnavailable):
    """The set-up of the storage is wrong; found out before anything is done with it."""

    def __init__(self, storage: str, message: str) -> None:
        super().__init__(message)
        self.storage = storage
        """Its base URI."""


def unreachable(uri: str, error: Exception) -> StorageUnavailable:
    """What a failed request to an object store is to whoever asked for `uri`, with the store's own answer: it says
    whether the key, the bucket or the network is at fault."""
    message, answer = f"{uri} is unavailable: {answer_of(error)}", classify(error)
    if answer.passes:
        return StorageUnavailable(message, answer=answer.brief)
    return RequestRefused(message, answer=answer.brief, uri=uri)


def with_answer(reason: str, answer: str) -> str:
    """The reason of a wait with `StorageUnavailable.answer`. An error's whole text would add an event for each try."""
    return f"{reason} ({answer})" if answer else reason


def answer_of(error: Exception) -> str:
    """What an object store said, in one line. S3 answers in XML, with much around the two parts that help."""
    if is_odd_key(error):  # The key's line breaks and spaces are part of it.
        return printable(str(error).split("\n\nDebug source")[0])
    text = " ".join(str(error).split("\n\n")[0].split()) or repr(error)
    parts = [found.group(1) for tag in ("Code", "Message") if (found := re.search(f"<{tag}>([^<]+)</{tag}>", text))]
    return ": ".join(parts) if parts else text[:400]


class StorageRefusal(StorageUnavailable):
    """The storage works, but does not serve this file or folder until somebody changes something."""


class EntryUnusable(StorageRefusal):
    """One file or folder cannot be read or removed, as when it belongs to another user. The others are unaffected."""


class StorageFull(StorageUnavailable):
    """No space is left (or the quota is used up); what was being written is not there."""


class RequestRefused(StorageRefusal):
    """An object store has refused a request, as for a lack of permissions or for an archived object."""

    def __init__(self, *args: object, answer: str = "", uri: str = "") -> None:
        super().__init__(*args, answer=answer)
        self.uri = uri
        """Of the object or prefix."""


def is_outage(error: StorageUnavailable) -> bool:
    """Whether the same request is likely to succeed later without anyone's help."""
    return not isinstance(error, (StorageRefusal, StorageFull))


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
    isolated_domains: Sequence[str]
    """The server's domains if tasks are limited to their project's data; otherwise empty."""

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

    async def versions(self, uri: str) -> dict[str, str]:
        """For each object of a file or folder, by relative name, a text that changes when the object is written."""

    async def stored(self, skipped: builtins.list[SkippedFolder] | None = None) -> dict[str, ObjectInfo]:
        """List all objects, by URI. Folders that the result may lack are added to `skipped`."""

    async def delete_prefix(self, prefix: str) -> int:
        """Remove the object `prefix` or all objects below it; the number removed. The base itself is refused."""
