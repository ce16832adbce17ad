"""Uploads in parts through a server with several replicas, any of which may get a request, or end."""

from __future__ import annotations

import collections
import contextlib
import datetime as dt
import secrets
import tempfile
import threading
from collections.abc import AsyncIterator, Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, BinaryIO

import msgspec
import obstore
from obstore.exceptions import BaseError, NotFoundError

from wingbeat.sdk.filesystem.visibility import INCOMING
from wingbeat.storage.proxy import reading
from wingbeat.storage.proxy.multipart import (
    DESCRIPTION,
    MAX_PARTS,
    REMEMBERED_SECONDS,
    RESULT,
    SMALLEST_CHUNK,
    Upload,
    find_upload,
    in_thread,
    no_part,
    put,
    put_file,
)

FOLDER = f"{INCOMING}/parts"
_JOINS = 4
"""Uploads that one replica joins at the same time. Each has about twice `_BYTES_IN_FLIGHT` in memory."""
_BYTES_IN_FLIGHT = 24 << 20
_READS_AHEAD = 4
_MISSING = (FileNotFoundError, NotFoundError)


class StagedUploads:
    """Like `MultipartUploads`, but each upload's folder is in the bucket, so no replica has state that another lacks.

    A part's object is never changed. Parts are deleted only after the result is stored, so any number of replicas can
    complete the same upload, and all store the same content.
    """

    def __init__(self, store: Any) -> None:
        self._store = store
        self._join_slots = threading.Semaphore(_JOINS)

    def begin(self, upload: Upload) -> str:
        upload_id = secrets.token_hex(16)
        obstore.put(self._store, f"{FOLDER}/{upload_id}/{DESCRIPTION}", msgspec.json.encode(upload))
        return upload_id

    def add_part(self, upload_id: str, path: str, number: int, write: Callable[[BinaryIO], None]) -> str:
        find_upload(self._description, upload_id, path)
        tag = secrets.token_hex(16)
        with tempfile.TemporaryFile() as file:
            write(file)
            file.seek(0)
            put_file(self._store, f"{FOLDER}/{upload_id}/{number}-{tag}", file)
        return tag

    def complete(self, upload_id: str, path: str, tags: Sequence[tuple[int, str]]) -> Future[str]:
        upload = find_upload(self._description, upload_id, path)
        return in_thread(lambda: self._complete(upload_id, upload, tags))

    def abort(self, upload_id: str, path: str) -> None:
        find_upload(self._description, upload_id, path)
        self._delete([each["path"] for each in self._objects(upload_id)])

    def sweep(self, is_live: Callable[[str], bool]) -> None:
        """Discard the uploads of keys that have ended, by `is_live`, and forget those that were completed long ago."""
        folders = collections.defaultdict(list)
        for each in obstore.list(self._store, FOLDER).collect():
            folders[each["path"].split("/")[-2]].append(each)
        for upload_id, objects in folders.items():
            age = dt.datetime.now(dt.UTC) - max(each["last_modified"] for each in objects)
            upload, paths = self._description(upload_id), [each["path"] for each in objects]
            is_done = age.total_seconds() > REMEMBERED_SECONDS and f"{FOLDER}/{upload_id}/{RESULT}" in paths
            if upload is None or is_done or not is_live(upload.key_id):
                self._delete(paths)

    def _objects(self, upload_id: str) -> list[Any]:
        return list(obstore.list(self._store, f"{FOLDER}/{upload_id}").collect())

    def _delete(self, paths: Sequence[str]) -> None:
        with contextlib.suppress(*_MISSING):  # Another replica was first. A sweep removes what is left.
            obstore.delete(self._store, paths)

    def _read(self, upload_id: str, name: str) -> bytes | None:
        try:
            return bytes(obstore.get(self._store, f"{FOLDER}/{upload_id}/{name}").bytes())
        except _MISSING:
            return None

    def _description(self, upload_id: str) -> Upload | None:
        text = self._read(upload_id, DESCRIPTION)
        return msgspec.json.decode(text, type=Upload) if text else None

    def _complete(self, upload_id: str, upload: Upload, tags: Sequence[tuple[int, str]]) -> str:
        """Another replica that joins the same parts disturbs this one at most twice: on Azure by its commit, which
        discards our blocks, and then by deleting the parts."""
        with self._join_slots:
            for _ in range(2):
                with contextlib.suppress(BaseError, OSError):
                    return self._store_result(upload_id, upload, tags)
            return self._store_result(upload_id, upload, tags)

    def _store_result(self, upload_id: str, upload: Upload, tags: Sequence[tuple[int, str]]) -> str:
        folder = f"{FOLDER}/{upload_id}"
        # Listed first: if parts are missing because another replica has joined them, its result is there.
        sizes = {each["path"]: each["size"] for each in self._objects(upload_id)}
        if (earlier := self._read(upload_id, RESULT)) is not None:
            return earlier.decode()
        parts = {}
        for number, tag in tags:
            if (part := f"{folder}/{number}-{tag}") not in sizes:
                raise no_part(upload, number, tag)
            parts[part] = sizes[part]
        etag = self._join(upload, parts)
        obstore.put(self._store, f"{folder}/{RESULT}", etag.encode())
        self._delete([part for part in sizes if part != f"{folder}/{DESCRIPTION}"])
        return etag

    def _join(self, upload: Upload, parts: dict[str, int]) -> str:
        """`parts` are the sizes by path, in order."""
        chunk_size = max(SMALLEST_CHUNK, sum(parts.values()) // MAX_PARTS + 1)
        ranges = (
            (part, f"bytes={start}-{min(start + SMALLEST_CHUNK, size) - 1}")
            for part, size in parts.items()
            for start in range(0, size, SMALLEST_CHUNK)
        )

        def read(part: str, wanted: str) -> bytes:
            return b"".join(reading.content(self._store, part, wanted))

        async def chunks(readers: ThreadPoolExecutor) -> AsyncIterator[bytes]:
            ahead: collections.deque[Future[bytes]] = collections.deque()
            for each in ranges:
                ahead.append(readers.submit(read, *each))
                if len(ahead) == _READS_AHEAD:
                    yield ahead.popleft().result()
            while ahead:
                yield ahead.popleft().result()

        if not any(parts.values()):
            return put(self._store, upload.path, b"", attributes=upload.attributes)
        options = {"chunk_size": chunk_size, "max_concurrency": max(2, _BYTES_IN_FLIGHT // chunk_size)}
        with ThreadPoolExecutor(_READS_AHEAD) as readers:
            return put(self._store, upload.path, chunks(readers), attributes=upload.attributes, **options)
