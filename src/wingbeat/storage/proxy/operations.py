"""S3's operations on objects, each limited to the scope of the caller's key."""

from __future__ import annotations

import concurrent.futures
import contextlib
import errno
import re
import tempfile
import threading
import time
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any, BinaryIO
from urllib.parse import unquote

import obstore
from obstore import exceptions

from wingbeat.sdk.runtime.bucket_proxy import proxy_location
from wingbeat.storage.objects import ObjectStorage
from wingbeat.storage.protocol import OutsideStorage, RequestRefused, StorageUnavailable, unreachable
from wingbeat.storage.proxy import reading
from wingbeat.storage.proxy.documents import Fields, S3Error, document, invalid, records, unsupported
from wingbeat.storage.proxy.exchange import Exchange
from wingbeat.storage.proxy.keys import AccessKeys
from wingbeat.storage.proxy.listing import list_objects
from wingbeat.storage.proxy.multipart import MAX_PARTS, MultipartUploads, Upload, put, put_file
from wingbeat.storage.proxy.signature import authenticate
from wingbeat.storage.proxy.staged import StagedUploads
from wingbeat.storage.transfer import Interrupted

_IN_MEMORY = 1 << 20
"""Bytes of the largest upload that is not kept in a file."""
_KEEP_ALIVE_SECONDS = 1.0
"""Arrow gives up on a response after three silent seconds."""
_SWEEP_SECONDS = 60.0
_DOWNLOADS = 128
"""At the same time in one replica. Each takes about 1 MiB."""
_LISTING_OPTIONS = {
    *("list-type", "prefix", "delimiter", "max-keys", "encoding-type", "fetch-owner"),
    *("continuation-token", "start-after", "marker"),
}
_STORE_ERRORS = (exceptions.BaseError, OSError, ValueError, NotImplementedError, StorageUnavailable)


class BucketProxy:
    """Serves `storage` to S3 clients. Unfinished uploads are kept below `incoming`.

    A `replicated` server is a pod with a memory limit, whose volume is for its database. It keeps the parts of uploads
    in the bucket, and serves a limited number of downloads, in smaller blocks.
    """

    def __init__(self, storage: ObjectStorage, keys: AccessKeys, incoming: Path, *, replicated: bool = False) -> None:
        self.storage = storage
        self.keys = keys
        self.incoming = Path(tempfile.gettempdir()) if replicated else incoming
        self.uploads = (
            StagedUploads(storage.store) if replicated else MultipartUploads(storage.store, incoming / "parts")
        )
        self.download_slot = threading.Semaphore(_DOWNLOADS) if replicated else contextlib.nullcontext()
        self.block_size = reading.BLOCK // 4 if replicated else reading.BLOCK
        self.bucket, self.root = proxy_location(storage.base_uri)

    def serve(self, handler: BaseHTTPRequestHandler) -> None:
        """Answer one request. Raises Interrupted, and the errors of its connection."""
        exchange = Exchange(handler)
        try:
            _Request(self, exchange).perform()
        except (ConnectionError, TimeoutError):
            raise
        except (S3Error, *_STORE_ERRORS) as error:
            if exchange.has_responded:
                raise Interrupted from error
            refusal = _refusal(exchange, error)
            try:
                exchange.respond(refusal.status, refusal.document())
            except S3Error:  # The rest of the request's body is malformed.
                raise Interrupted from error

    def keep_sweeping(self) -> None:
        while True:
            with contextlib.suppress(*_STORE_ERRORS):
                self.uploads.sweep(lambda key_id: self.keys.find(key_id) is not None)
            time.sleep(_SWEEP_SECONDS)


class _Request:
    """An authenticated request. Every key that it names passes through `_readable` or `_writable`, and nothing of it
    reaches the bucket except as an argument of obstore."""

    def __init__(self, proxy: BucketProxy, exchange: Exchange) -> None:
        self._proxy = proxy
        self._exchange = exchange
        self._store = proxy.storage.store
        self._key_id, key = authenticate(exchange, proxy.keys)
        self._scope = key.scope

    def perform(self) -> None:
        exchange = self._exchange
        options = exchange.query.keys() - {"x-id"}
        if exchange.key:
            operations = {
                ("GET",): self._get,
                ("HEAD",): self._get,
                ("PUT",): self._put,
                ("DELETE",): self._delete,
                ("POST", "uploads"): self._begin_upload,
                ("PUT", "partNumber", "uploadId"): self._put_part,
                ("POST", "uploadId"): self._complete_upload,
                ("DELETE", "uploadId"): self._abort_upload,
            }
        else:
            options -= _LISTING_OPTIONS
            operations = {("GET",): self._list, ("HEAD",): self._head_bucket, ("POST", "delete"): self._delete_many}
        operation = operations.get((exchange.method, *sorted(options)))
        if operation is None:
            raise unsupported(f"{exchange.method} {exchange.path}?{'&'.join(sorted(options))}")
        operation()

    # -- access ------------------------------------------------------------------------------------------------------

    def _path(self, bucket: str, key: str) -> str:
        """The path below the storage's root, without a final slash. Raises S3Error."""
        storage, root = self._proxy.storage, self._proxy.root
        if bucket != self._proxy.bucket or not f"{key}/".startswith(root):
            raise _denied(
                f"{bucket}/{key} is outside the server's storage, {storage.base_uri}. For other data, give the task "
                "keys of its own: secrets as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            )
        path = key[len(root) :]
        try:
            return storage.key(f"{storage.base_uri}/{path}") if path else ""
        except OutsideStorage as error:
            raise invalid(str(error)) from None

    def _readable(self, bucket: str, key: str) -> str:
        path = self._path(bucket, key)
        if not self._scope.may_read(path):
            raise _denied(
                f"{self._proxy.storage.base_uri}/{path} belongs to another project or to the server, not to "
                f"{self._scope.project!r}. To use another project's data, pass it as an input of the run"
            )
        return path

    def _writable(self, key: str) -> str:
        path = self._path(self._exchange.bucket, key)
        if not path or not self._scope.may_write(path):
            raise _denied(
                f"{self._proxy.storage.base_uri}/{path} cannot be changed by this task: uploads and the data of other "
                "projects are read-only. Write to a new location, such as File.new_remote()"
            )
        if key.endswith("/"):
            raise invalid(f"the key {key!r} ends with a slash; give the object a name")
        return path

    # -- reading -----------------------------------------------------------------------------------------------------

    def _head_bucket(self) -> None:
        self._path(self._exchange.bucket, self._proxy.root)
        self._exchange.respond(HTTPStatus.OK)

    def _list(self) -> None:
        exchange = self._exchange
        self._readable(exchange.bucket, exchange.query.get("prefix", ""))
        exchange.respond(
            HTTPStatus.OK, list_objects(self._store, self._proxy.root, exchange.query, self._scope.may_read)
        )

    def _get(self) -> None:
        exchange = self._exchange
        path = self._readable(exchange.bucket, exchange.key)
        if not path or exchange.key.endswith("/"):
            raise FileNotFoundError(path)
        with self._proxy.download_slot:
            reading.send_object(self._store, path, exchange, self._proxy.block_size)

    # -- writing -----------------------------------------------------------------------------------------------------

    def _put(self) -> None:
        exchange = self._exchange
        if exchange.key.endswith("/") and not exchange.document():
            # Arrow marks every folder above a file like this. Folders need no mark.
            self._path(exchange.bucket, self._proxy.root)
            exchange.respond(HTTPStatus.OK)
            return
        path = self._writable(exchange.key)
        mode = self._put_mode()
        if source := self._copy_source():
            self._copy(source, path, overwrite=mode is None)
            return
        self._proxy.incoming.mkdir(mode=0o700, exist_ok=True)
        with tempfile.SpooledTemporaryFile(_IN_MEMORY, dir=str(self._proxy.incoming)) as file:
            size = exchange.save_body(file)
            file.seek(0)
            options = {"attributes": self._attributes(), "mode": mode}
            if size <= _IN_MEMORY:
                etag = put(self._store, path, file.read(), **options)
            else:
                etag = put_file(self._store, path, file, **options)
        exchange.respond(HTTPStatus.OK, headers={"ETag": etag})

    def _put_mode(self) -> Any:
        headers = self._exchange.headers
        if "If-None-Match" in headers:
            return "create"
        if "If-Match" in headers:
            return {"e_tag": headers["If-Match"]}
        return None

    def _attributes(self) -> dict[str, str]:
        attributes = {}
        for name, value in self._exchange.headers.items():
            if name.title() == "Content-Encoding":
                value = re.sub(r"\s*,?\s*aws-chunked\s*,?\s*", "", value)
            if name.title() in reading.STANDARD_ATTRIBUTES and value:
                attributes[name.title()] = value
            elif name.lower().startswith(reading.METADATA):
                attributes[name.lower().removeprefix(reading.METADATA)] = value
        return attributes

    def _copy_source(self) -> str:
        """The path that the request copies; empty if it has a body instead."""
        source = self._exchange.headers.get("x-amz-copy-source")
        if source is None:
            return ""
        bucket, _, key = unquote(source).removeprefix("/").partition("/")
        if path := self._readable(bucket, key):
            return path
        raise FileNotFoundError(key)

    def _copy(self, source: str, path: str, *, overwrite: bool) -> None:
        if self._exchange.headers.get("x-amz-metadata-directive") == "REPLACE" and self._attributes():
            raise unsupported("a copy with other metadata")
        obstore.copy(self._store, source, path, overwrite=overwrite)
        meta = obstore.head(self._store, path)
        fields: Fields = [("ETag", meta["e_tag"] or ""), ("LastModified", meta["last_modified"])]
        self._exchange.respond(HTTPStatus.OK, document("CopyObjectResult", fields))

    def _delete(self) -> None:
        self._delete_key(self._exchange.key)
        self._exchange.respond(HTTPStatus.NO_CONTENT)

    def _delete_many(self) -> None:
        results: list[tuple[str, Fields]] = []
        for record in records(self._exchange.document(), "Object"):
            key = record.get("Key", "")
            try:
                self._delete_key(key)
            except S3Error as error:
                results.append(("Error", [("Key", key), ("Code", error.code), ("Message", f"wingbeat: {error}")]))
            else:
                results.append(("Deleted", [("Key", key)]))
        self._exchange.respond(HTTPStatus.OK, document("DeleteResult", results))

    def _delete_key(self, key: str) -> None:
        path = self._writable(key.removesuffix("/"))
        if not key.endswith("/"):  # The mark of a folder is never stored.
            with contextlib.suppress(FileNotFoundError, exceptions.NotFoundError):
                obstore.delete(self._store, path)

    # -- uploads in parts --------------------------------------------------------------------------------------------

    def _begin_upload(self) -> None:
        exchange = self._exchange
        upload_id = self._proxy.uploads.begin(Upload(self._writable(exchange.key), self._attributes(), self._key_id))
        fields = [("Bucket", exchange.bucket), ("Key", exchange.key), ("UploadId", upload_id)]
        exchange.respond(HTTPStatus.OK, document("InitiateMultipartUploadResult", fields))

    def _put_part(self) -> None:
        exchange = self._exchange
        path = self._writable(exchange.key)
        number = _part_number(exchange.query["partNumber"])
        source = self._copy_source()

        def write(file: BinaryIO) -> None:
            if source:
                wanted = exchange.headers.get("x-amz-copy-source-range", "")
                file.writelines(reading.content(self._store, source, wanted))
            else:
                exchange.save_body(file)

        etag = f'"{self._proxy.uploads.add_part(exchange.query["uploadId"], path, number, write)}"'
        exchange.respond(HTTPStatus.OK, document("CopyPartResult", [("ETag", etag)]) if source else b"", {"ETag": etag})

    def _complete_upload(self) -> None:
        exchange = self._exchange
        path = self._writable(exchange.key)
        if self._put_mode() is not None:
            raise unsupported("a conditional upload in parts")
        parts = records(exchange.document(), "Part")
        tags = [(_part_number(part.get("PartNumber", "")), part.get("ETag", "").strip('"')) for part in parts]
        numbers = [number for number, _ in tags]
        if not numbers or numbers != sorted(set(numbers)):
            raise invalid(f"the upload of {exchange.key} must list its parts in ascending order")
        result = self._proxy.uploads.complete(exchange.query["uploadId"], path, tags)

        def outcome() -> bytes:
            fields = [("Bucket", exchange.bucket), ("Key", exchange.key), ("ETag", result.result())]
            return document("CompleteMultipartUploadResult", fields)

        # obstore waits in silence, and repeats the request after a restart only if no response has begun.
        is_patient = exchange.headers.get("User-Agent", "").startswith("object_store/")
        if concurrent.futures.wait([result], None if is_patient else _KEEP_ALIVE_SECONDS).done:
            exchange.respond(HTTPStatus.OK, outcome())
            return
        # As S3 does: spaces until the outcome is known, which may then be an error.
        exchange.begin(HTTPStatus.OK, {"Content-Type": "application/xml", "Transfer-Encoding": "chunked"})
        while not concurrent.futures.wait([result], _KEEP_ALIVE_SECONDS).done:
            exchange.write_chunk(b" ")
        error = result.exception()
        exchange.write_chunk(_refusal(exchange, error).document() if isinstance(error, Exception) else outcome())
        exchange.write_chunk(b"")

    def _abort_upload(self) -> None:
        exchange = self._exchange
        self._proxy.uploads.abort(exchange.query["uploadId"], self._writable(exchange.key))
        exchange.respond(HTTPStatus.NO_CONTENT)


def _part_number(text: str) -> int:
    if not re.fullmatch("[0-9]{1,5}", text) or not 1 <= int(text) <= MAX_PARTS:
        raise invalid(f"the part number {text!r} is not between 1 and {MAX_PARTS}; use larger parts")
    return int(text)


def _denied(message: str) -> S3Error:
    return S3Error(HTTPStatus.FORBIDDEN, "AccessDenied", message)


def _refusal(exchange: Exchange, error: Exception) -> S3Error:
    """What a client is told of an error of the bucket, or of the server's disk."""
    name = f"{exchange.bucket}/{exchange.key}"
    if isinstance(error, S3Error):
        return error
    if isinstance(error, FileNotFoundError | exceptions.NotFoundError):
        return S3Error(HTTPStatus.NOT_FOUND, "NoSuchKey", f"object {name} not found")
    if isinstance(error, exceptions.PreconditionError | exceptions.AlreadyExistsError):
        return S3Error(HTTPStatus.PRECONDITION_FAILED, "PreconditionFailed", f"{name} does not meet the condition")
    if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
        message = f"the server's disk has no room for {name}, which it keeps until the upload ends; free some space"
        return S3Error(HTTPStatus.BAD_REQUEST, "EntityTooLarge", message)
    problem = error if isinstance(error, StorageUnavailable) else unreachable(name, error)
    if isinstance(problem, RequestRefused):
        return invalid(str(problem))
    return S3Error(HTTPStatus.SERVICE_UNAVAILABLE, "SlowDown", str(problem))
