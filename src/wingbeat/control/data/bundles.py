"""The code bundle that a task names, looked at before a run starts with it: it must be in the storage, be an archive,
and stay within the folder that the task unpacks it in. What a task would fail with after its start is so said at once.

This is no wall against malice (the code in a bundle runs as the server's user anyhow), but against accidents.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import posixpath
import shlex
import tarfile
import time
import zlib
from collections.abc import Callable, Iterator
from typing import Any

from cachetools import LRUCache

from wingbeat.control.data.blobs import bundle_uri
from wingbeat.control.data.uploads import first_damaged
from wingbeat.control.rpc.errors import InvalidRequest, NotNow
from wingbeat.sdk.text import advice
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage
from wingbeat.storage.transfer import reading

INSPECT_SECONDS = 10.0
INSPECT_BYTES = 2 << 30
"""Of the content of an archive, unpacked. What is behind these limits is not looked at."""
SEARCH_BYTES = 4 << 20
"""Of a Python file that is searched."""
KEPT_ANSWERS = 1000

_GZIP = b"\x1f\x8b"
BROKEN = (tarfile.TarError, EOFError, zlib.error, ValueError)

_ANEW = f"Before you submit or deploy it again, {advice.CLEAR_CACHE()}"

Key = tuple[str, dt.datetime, int]
"""URI, time of the last change, size."""


class OutOfTime(Exception):
    """The time for looking is over."""


class TimedReader:
    """The pieces of an object as a file that is read once."""

    def __init__(self, pieces: Iterator[bytes], until: float) -> None:
        self._pieces = pieces
        self._until = until
        self._piece = memoryview(b"")

    def read(self, size: int) -> bytes:
        if time.monotonic() > self._until:
            raise OutOfTime
        result = b""
        while len(result) < size:
            if not self._piece:
                self._piece = memoryview(next(self._pieces, b""))
                if not self._piece:
                    break
            wanted = size - len(result)
            result += self._piece[:wanted]
            self._piece = self._piece[wanted:]
        return result


class Bundles:
    """Checks bundles, each once: an object that has not changed has the same answer."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._answers: LRUCache[Key, str] = LRUCache(KEPT_ANSWERS)

    async def check(self, template: Any) -> None:
        """Raises NotNow when the bundle is not in this storage (clients remember for a day what they have uploaded),
        InvalidRequest for one that cannot be unpacked."""
        uri = bundle_uri(template)
        if not uri or "{{" in uri:
            return
        name = template.id.name
        try:
            found = await self._storage.head(uri)
        except (ObjectMissing, OutsideStorage):
            raise NotNow(
                f"the code of task {name} is not in this server's storage ({uri}): it was uploaded to another data "
                f"folder, or before a reset. {_ANEW}"
            ) from None
        key = (uri, found.modified_at, found.size)
        problem = self._answers.get(key)
        if problem is None:
            inspect = _inspect_pickle if "--pkl" in template.container.args else _inspect_archive
            problem = await asyncio.to_thread(inspect, self._storage, uri)
            if not problem and await first_damaged(self._storage, uri):  # `tarfile` reads some cuts as the end.
                problem = f"is truncated, or was changed after its upload. {_ANEW}"
            self._answers[key] = problem
        if problem:
            raise InvalidRequest(f"the code bundle of task {name} cannot be used: {uri} {problem}")


def _inspect_pickle(storage: Storage, uri: str) -> str:
    """What is wrong, in words; empty when nothing is seen. The pickle itself is the task's business."""
    with reading(storage, uri) as (_, pieces):
        head = b"".join(pieces(0, 2))
    if head == _GZIP:
        return ""
    return f"is not a gzip file. {_ANEW}"


def _inspect_archive(storage: Storage, uri: str) -> str:
    with reading(storage, uri) as (_, pieces):
        try:
            reader: Any = TimedReader(pieces(0, -1), time.monotonic() + INSPECT_SECONDS)
            with tarfile.open(fileobj=reader, mode="r|*") as archive:
                for member in archive:
                    if problem := escapes(member):
                        return f"{problem}. Inspect it with: tar -tvf {shlex.quote(uri)}"
                    if member.offset > INSPECT_BYTES:
                        break
        except OutOfTime:
            pass
        except BROKEN as error:
            words = str(error).partition("\n")[0] or "it is truncated"
            return f"is not a tar archive ({words}). {_ANEW}"
    return ""


def find_in_source(storage: Storage, uri: str, find: Callable[[bytes], set[str]]) -> tuple[set[str], bool]:
    """What `find` finds in an archive's Python files, and whether it has some and all were searched. Raises what
    `reading` does."""
    found: set[str] = set()
    has_source = skipped = False
    with reading(storage, uri) as (_, pieces):
        try:
            reader: Any = TimedReader(pieces(0, -1), time.monotonic() + INSPECT_SECONDS)
            with tarfile.open(fileobj=reader, mode="r|*") as archive:
                for member in archive:
                    if member.isfile() and member.name.endswith(".py") and (file := archive.extractfile(member)):
                        if member.size > SEARCH_BYTES:
                            skipped = True
                        else:
                            found.update(find(file.read()))
                            has_source = True
        except (OutOfTime, *BROKEN):  # Such as a pickle
            skipped = True
    return found, has_source and not skipped


def escapes(member: tarfile.TarInfo) -> str:
    """How this member of an archive would get out of the folder in which it is unpacked; empty when it stays."""
    name = member.name[:200]
    if member.isdev():
        return f"contains {name!r}, which is a device or a pipe, not a regular file"
    if _climbs(member.name):
        return f"contains {name!r}, which would be written outside of the task's folder"
    if member.issym() and _leads_out(member):
        return f"contains {name!r}, a link to {member.linkname[:200]!r}, which is outside of the task's folder"
    if member.islnk() and _climbs(member.linkname):
        return f"contains {name!r}, a hard link to {member.linkname[:200]!r}, which is outside of the task's folder"
    return ""


def _climbs(name: str) -> bool:
    return name.startswith("/") or ".." in name.split("/")


def _leads_out(member: tarfile.TarInfo) -> bool:
    """The target counts from where the link is. `..` behind a name may be anywhere, if that name is a link too."""
    target = member.linkname
    parts = [part for part in target.split("/") if part not in ("", ".")]
    climbing = next((n for n, part in enumerate(parts) if part != ".."), len(parts))
    if target.startswith("/") or ".." in parts[climbing:]:
        return True
    return posixpath.normpath(posixpath.join(posixpath.dirname(member.name), target)).split("/")[0] == ".."
