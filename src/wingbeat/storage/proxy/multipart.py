"""Uploads in parts.

obstore cannot resume an upload or take its parts out of order. So parts are kept on the disk until their upload is
complete, which also lets it survive a restart. Meanwhile a thread passes them on in order, so that little is left to
do at the end.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import re
import secrets
import shutil
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from concurrent.futures import Future
from http import HTTPStatus
from pathlib import Path
from typing import IO, Any, BinaryIO

import msgspec
import obstore

from wingbeat.common.files import write_durably
from wingbeat.storage.proxy.documents import S3Error

MAX_PARTS = 10_000
SMALLEST_CHUNK = 5 << 20
_BYTES_IN_FLIGHT = 64 << 20
"""Of one upload to the bucket, in memory."""
_UPLOADS = 8
"""How many are passed on before they are complete, and how many others are sent at once."""
_IDLE_SECONDS = 60.0
"""Without the next part for this long, an upload is sent only once it is complete."""
REMEMBERED_SECONDS = 3600.0
"""How long a client that has missed the response can complete an upload again."""
RANDOM_NAME = re.compile("[0-9a-f]{32}")
"""The id of an upload, or the tag of a part."""
DESCRIPTION = "upload.json"
RESULT = "etag"
_FILE_SLOTS = threading.Semaphore(8)


class Upload(msgspec.Struct, frozen=True):
    path: str
    """Below the storage's root."""
    attributes: dict[str, str]
    key_id: str
    """Of the key that began it. The upload is discarded when that key ends."""


class _Abandoned(Exception):
    """The parts that were passed on will not become the object."""


class _PartQueue:
    """Yields an upload's parts in order, as they arrive. The iteration ends only if the parts so far are exactly those
    of `finish`; otherwise it raises `_Abandoned`. So no object is ever stored with other content."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._arrived: dict[int, Path] = {}
        self._final: Sequence[Path] | None = None

    def add(self, number: int, part: Path) -> None:
        with self._changed:
            self._arrived[number] = part
            self._changed.notify()

    def finish(self, parts: Sequence[Path]) -> None:
        """No parts abandon the upload."""
        with self._changed:
            self._final = parts
            self._changed.notify()

    def __iter__(self) -> Iterator[Path]:
        sent: list[Path] = []
        while (part := self._wait_for(len(sent) + 1)) is not None:
            sent.append(part)
            yield part
        if not self._final or list(self._final[: len(sent)]) != sent:
            raise _Abandoned
        yield from self._final[len(sent) :]

    def _wait_for(self, number: int) -> Path | None:
        with self._changed:
            self._changed.wait_for(lambda: number in self._arrived or self._final is not None, _IDLE_SECONDS)
            return self._arrived.get(number) if self._final is None else None


class MultipartUploads:
    """The unfinished uploads to `store`. Each has a folder below `folder`, which is all the state that it needs.

    A part's file is never changed: a part that is sent again gets another tag, and so another file.
    """

    def __init__(self, store: Any, folder: Path) -> None:
        self._store = store
        self._folder = folder
        self._lock = threading.Lock()
        self._early: dict[str, tuple[_PartQueue, Future[str]]] = {}
        self._completing: dict[str, Future[str]] = {}
        self._late_slots = threading.Semaphore(_UPLOADS)

    def begin(self, upload: Upload) -> str:
        """Returns its id."""
        upload_id = secrets.token_hex(16)
        (self._folder / upload_id).mkdir(mode=0o700, parents=True)
        (self._folder / upload_id / DESCRIPTION).write_bytes(msgspec.json.encode(upload))
        with self._lock:
            if len(self._early) < _UPLOADS:
                queue = _PartQueue()
                self._early[upload_id] = (queue, in_thread(lambda: self._send_early(upload_id, upload, queue)))
        return upload_id

    def add_part(self, upload_id: str, path: str, number: int, write: Callable[[BinaryIO], None]) -> str:
        """Keep what `write` writes. Returns the part's tag. Raises S3Error."""
        find_upload(self._description, upload_id, path)
        tag = secrets.token_hex(16)
        part = self._folder / upload_id / f"{number}-{tag}"
        try:
            with part.open("wb") as file:
                write(file)
        except BaseException:
            part.unlink(missing_ok=True)
            raise
        if early := self._early.get(upload_id):
            early[0].add(number, part)
        return tag

    def complete(self, upload_id: str, path: str, tags: Sequence[tuple[int, str]]) -> Future[str]:
        """Store the parts with these numbers and tags as the object. The result is its ETag. Raises S3Error."""
        upload = find_upload(self._description, upload_id, path)
        with self._lock:
            if upload_id not in self._completing:
                self._completing[upload_id] = in_thread(lambda: self._complete(upload_id, upload, tags))
            return self._completing[upload_id]

    def abort(self, upload_id: str, path: str) -> None:
        """Raises S3Error."""
        find_upload(self._description, upload_id, path)
        self._discard(upload_id)

    def sweep(self, is_live: Callable[[str], bool]) -> None:
        """Discard the uploads of keys that have ended, by `is_live`, and forget those that were completed long ago."""
        for folder in self._folder.glob("*"):
            with contextlib.suppress(FileNotFoundError):
                is_old = time.time() - folder.stat().st_mtime > REMEMBERED_SECONDS
                upload = self._description(folder.name)
                is_orphan = upload is not None and not is_live(upload.key_id)
                if is_orphan or (is_old and (upload is None or (folder / RESULT).exists())):
                    self._discard(folder.name)

    def _discard(self, upload_id: str) -> None:
        if early := self._early.get(upload_id):
            early[0].finish([])
        shutil.rmtree(self._folder / upload_id, ignore_errors=True)

    def _description(self, upload_id: str) -> Upload | None:
        try:
            return msgspec.json.decode((self._folder / upload_id / DESCRIPTION).read_bytes(), type=Upload)
        except (FileNotFoundError, msgspec.DecodeError):
            return None

    def _complete(self, upload_id: str, upload: Upload, tags: Sequence[tuple[int, str]]) -> str:
        folder = self._folder / upload_id
        try:
            if not (folder / RESULT).exists():
                etag = self._send_rest(upload_id, upload, _listed_parts(folder, upload, tags))
                write_durably(folder / RESULT, etag.encode(), sync=False)
                for part in folder.glob("[0-9]*"):
                    part.unlink(missing_ok=True)
            return (folder / RESULT).read_text()
        finally:
            with self._lock:
                del self._completing[upload_id]

    def _send_early(self, upload_id: str, upload: Upload, queue: _PartQueue) -> str:
        try:
            return self._send(upload, iter(queue), 0)
        finally:
            with self._lock:
                del self._early[upload_id]

    def _send_rest(self, upload_id: str, upload: Upload, parts: Sequence[Path]) -> str:
        if early := self._early.get(upload_id):
            queue, result = early
            queue.finish(parts)
            if result.exception() is None:
                return result.result()
        with self._late_slots:
            return self._send(upload, iter(parts), sum(part.stat().st_size for part in parts))

    def _send(self, upload: Upload, parts: Iterator[Path], size: int) -> str:
        """Blocks until `parts` ends. `size` is 0 if it is not known yet."""
        first = next(parts)
        chunk_size = max(SMALLEST_CHUNK, min(first.stat().st_size, _BYTES_IN_FLIGHT), size // MAX_PARTS + 1)

        async def chunks() -> AsyncIterator[bytes]:
            for part in itertools.chain([first], parts):
                with part.open("rb", buffering=0) as file:
                    while chunk := file.read(chunk_size):
                        yield chunk

        options = {"chunk_size": chunk_size, "max_concurrency": max(2, _BYTES_IN_FLIGHT // chunk_size)}
        return put(self._store, upload.path, chunks(), attributes=upload.attributes, **options)


def put(store: Any, path: str, content: Any, **options: Any) -> str:
    """Store an object, and return its ETag. The event loop is this call's own, so `content` may block."""

    async def put_async() -> str:
        result = await obstore.put_async(store, path, content, **options)
        return result["e_tag"] or ""

    return asyncio.run(put_async())


def put_file(store: Any, path: str, file: IO[bytes], **options: Any) -> str:
    """Like `put`, with a bound on the memory of all such calls together."""
    with _FILE_SLOTS:
        return put(store, path, file, max_concurrency=4, **options)


def find_upload(describe: Callable[[str], Upload | None], upload_id: str, path: str) -> Upload:
    """Raises S3Error unless the id is that of an upload to `path`."""
    upload = describe(upload_id) if RANDOM_NAME.fullmatch(upload_id) else None
    if upload is None or upload.path != path:
        raise no_upload(path)
    return upload


def no_upload(path: str) -> S3Error:
    message = f"there is no such upload of {path}: it was aborted, or its task has ended; upload it again"
    return S3Error(HTTPStatus.NOT_FOUND, "NoSuchUpload", message)


def no_part(upload: Upload, number: int, tag: str) -> S3Error:
    message = f"the upload of {upload.path} has no part {number} with the ETag {tag!r}; upload it again"
    return S3Error(HTTPStatus.BAD_REQUEST, "InvalidPart", message)


def _listed_parts(folder: Path, upload: Upload, tags: Sequence[tuple[int, str]]) -> list[Path]:
    parts = []
    for number, tag in tags:
        part = folder / f"{number}-{tag}"
        if not (RANDOM_NAME.fullmatch(tag) and part.exists()):
            raise no_part(upload, number, tag)
        parts.append(part)
    return parts


def in_thread(work: Callable[[], str]) -> Future[str]:
    """Not an executor's thread, for which the process would wait at its exit."""
    result: Future[str] = Future()

    def run() -> None:
        try:
            result.set_result(work())
        except Exception as error:
            result.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return result
