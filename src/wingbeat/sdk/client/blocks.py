"""Hashes and sends uploads in blocks. The SDK sends each line of a file through a thread, and sets up TLS for each
file. Its retries, headers and errors stay as they are: only the file object that it hands to httpx is replaced."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import hashlib
import os
import ssl
from collections.abc import AsyncIterator, Iterator
from contextvars import ContextVar
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from typing import Any, BinaryIO

import httpx

from .progress import Progress
from .speedups import needs_no_tls

BLOCK = 1 << 20
_progress: ContextVar[Progress] = ContextVar("wingbeat_upload_progress")
_body: ContextVar[_Body] = ContextVar("wingbeat_upload_body")


@contextlib.contextmanager
def reporting(name: str, total: int) -> Iterator[Progress]:
    """Uploads that start inside the block count towards one total, which is that of the outermost block."""
    progress = _progress.get(None) or Progress(name, total)
    token = _progress.set(progress)
    try:
        yield progress
    finally:
        _progress.reset(token)


class _Body:
    """The content of one upload, which the SDK opens again for each attempt. Only the last attempt counts as sent."""

    _file: BinaryIO

    def __init__(self, path: Path, progress: Progress) -> None:
        self._path, self._progress, self._sent = path, progress, 0

    async def __aenter__(self) -> _Body:
        self._progress.take_back(self._sent)
        self._file, self._sent = self._path.open("rb"), 0
        return self

    async def __aexit__(self, *error: object) -> None:
        self._file.close()

    async def read(self, size: int) -> bytes:
        """The SDK calls this itself when it draws a progress bar of its own."""
        return await asyncio.to_thread(self._file.read, size)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        while block := await self.read(BLOCK):
            yield block
            self._sent += len(block)
            self._progress.advance(len(block))


def hash_file(file_path: str | os.PathLike[str]) -> tuple[bytes, str, int]:
    """The MD5 digest, the same in hex, and the size."""
    digest, size = hashlib.md5(usedforsecurity=False), 0
    with open(file_path, "rb") as file:
        while block := file.read(BLOCK):
            digest.update(block)
            size += len(block)
    return digest.digest(), digest.hexdigest(), size


@functools.lru_cache(maxsize=1)
def _tls_context(*trusted: str | None) -> ssl.SSLContext:
    """Loading the certificate authorities takes longer than sending a small file. `trusted` is the cache's key."""
    return httpx.create_ssl_context()


def install() -> None:
    data: Any = import_module("flyte.remote._data")
    upload, open_by_lines = data._upload_with_retry, data.aiofiles.open

    @functools.wraps(upload)
    async def upload_with_retry(fp: Path, signed_url: str, extra_headers: Any, verify: Any, *a: Any, **k: Any) -> Any:
        if verify is True and needs_no_tls(signed_url):
            verify = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # It trusts nobody.
        elif verify is True:
            verify = _tls_context(os.environ.get("SSL_CERT_FILE"), os.environ.get("SSL_CERT_DIR"))
        with reporting(fp.name, fp.stat().st_size) as progress:
            token = _body.set(_Body(fp, progress))
            try:
                return await upload(fp, signed_url, extra_headers, verify, *a, **k)
            finally:
                _body.reset(token)

    def open_body(*args: Any, **kwargs: Any) -> Any:
        return _body.get(None) or open_by_lines(*args, **kwargs)

    data._upload_with_retry = upload_with_retry
    data.aiofiles = SimpleNamespace(**{**vars(data.aiofiles), "open": open_body})
    vars(import_module("flyte._code_bundle.bundle"))["hash_file"] = hash_file
    if not hasattr(data, "_progress"):  # An SDK that has it hashes in blocks, and draws a bar for that.
        data.hash_file = hash_file
