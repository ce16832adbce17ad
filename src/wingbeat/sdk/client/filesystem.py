"""A read-only fsspec file system for `wingbeat://` URIs. It uses the SDK's session, so it needs no configuration."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import os
import secrets
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from connectrpc.client import ConnectClient
from connectrpc.code import Code
from connectrpc.errors import ConnectError
from flyte._initialize import get_client
from fsspec.asyn import AsyncFileSystem
from fsspec.spec import AbstractBufferedFile
from google.protobuf.wrappers_pb2 import StringValue

from .. import internals
from .protocol import DIRECTORY, LIST, SCHEME, STAT

_DOWNLOADS = 8
_ERRORS = {Code.NOT_FOUND: FileNotFoundError, Code.PERMISSION_DENIED: PermissionError}
try:  # From connectrpc 0.11, the default codec is for another protobuf library.
    from connectrpc.compat import google_protobuf_binary_codec

    _CODEC = {"codec": google_protobuf_binary_codec()}
except ImportError:
    _CODEC = {}


async def _call(method: Any, path: str) -> Any:
    client = ConnectClient(**_CODEC | get_client().session_config.connect_kwargs())
    try:
        return await client.execute_unary(request=StringValue(value=path), method=method)
    except ConnectError as error:
        raise _ERRORS.get(error.code, OSError)(f"cannot read {SCHEME}{path}: {error.message}") from error


def _entry(path: str, size: float) -> dict[str, Any]:
    return {"name": path, "size": max(int(size), 0), "type": "directory" if size == DIRECTORY else "file"}


def _client_for(url: str) -> Any:
    """A plain session may have no root certificates, but its server's bucket can need them."""
    session = get_client().session_config
    if url.startswith("https:") and session.insecure and not internals.problem("client without TLS set-up"):
        return _client_with_certificates()
    return session.http_client


@functools.cache
def _client_with_certificates() -> Any:
    from flyte.remote._client.auth._session import _build_pyqwest_client

    return contextvars.Context().run(_build_pyqwest_client, None)  # The current context may be a plain session's.


async def _content(path: str, start: int | None = None, end: int | None = None) -> AsyncIterator[bytes]:
    found = await _call(STAT, path)
    if found["size"] == DIRECTORY:
        raise IsADirectoryError(f"{SCHEME}{path} is a directory")
    start, end, _ = slice(start, end).indices(int(found["size"]))
    if start >= end:
        return
    http = _client_for(found["url"])
    async with http.stream("GET", found["url"], headers={"range": f"bytes={start}-{end - 1}"}) as response:
        if response.status != 206:
            reason = bytes(await anext(response.content, b"")).decode(errors="replace")[:500]
            raise OSError(f"cannot download {SCHEME}{path}: HTTP {response.status} {reason}")
        async for chunk in response.content:
            start += len(chunk)
            yield bytes(chunk)
    if start != end:
        raise OSError(f"the download of {SCHEME}{path} was cut off; try again")


async def _download(path: str, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    partial = target.with_name(f".{secrets.token_hex(8)}.part")
    try:
        with partial.open("wb") as file:
            async for chunk in _content(path):
                file.write(chunk)
        partial.replace(target)
    finally:
        partial.unlink(missing_ok=True)


class ServerFileSystem(AsyncFileSystem):  # type: ignore[misc]
    protocol = "wingbeat"
    root_marker = "/"

    async def _info(self, path: str, **kwargs: Any) -> dict[str, Any]:
        path = self._strip_protocol(path)
        return _entry(path, (await _call(STAT, path))["size"])

    async def _ls(self, path: str, detail: bool = True, **kwargs: Any) -> list[Any]:
        path = self._strip_protocol(path)
        sizes = dict((await _call(LIST, path)).items())
        if any(name in ("", ".", "..") or Path(name).name != name for name in sizes):
            raise OSError(f"the listing of {SCHEME}{path} has an invalid name")
        return [_entry(f"{path}/{name}", sizes[name]) if detail else f"{path}/{name}" for name in sorted(sizes)]

    async def _walk(self, path: str, maxdepth: int | None = None, **kwargs: Any) -> AsyncIterator[Any]:
        """By default, fsspec presents a directory that it cannot read as empty."""
        async for level in super()._walk(path, maxdepth, **{**kwargs, "on_error": "raise"}):
            yield level

    def walk(self, path: str, maxdepth: int | None = None, **kwargs: Any) -> Any:
        return super().walk(path, maxdepth, **{**kwargs, "on_error": "raise"})

    async def _cat_file(self, path: str, start: int | None = None, end: int | None = None, **kwargs: Any) -> bytes:
        return b"".join([chunk async for chunk in _content(self._strip_protocol(path), start, end)])

    async def _get(self, rpath: str, lpath: str | Path, recursive: bool = False, **kwargs: Any) -> str:
        """As the SDK downloads from a bucket: names are not patterns, and `lpath` receives a directory's content."""
        path, target = self._strip_protocol(rpath), Path(lpath)
        if not recursive or (await self._info(path))["type"] == "file":
            if target.is_dir() or str(lpath).endswith(os.sep):
                target /= Path(path).name
            await _download(path, target)
            return str(target)
        async for parent, _, names in self._walk(path):
            folder = target / Path(parent).relative_to(path)
            folder.mkdir(parents=True, exist_ok=True)
            for first in range(0, len(names), _DOWNLOADS):
                batch = names[first : first + _DOWNLOADS]
                await asyncio.gather(*(_download(f"{parent}/{name}", folder / name) for name in batch))
        return str(lpath)

    def _open(self, path: str, mode: str = "rb", **kwargs: Any) -> Any:
        if mode != "rb":
            raise PermissionError(f"{SCHEME}{path} is read-only; upload new data with File.from_local")
        return AbstractBufferedFile(self, path, mode, **kwargs)

    async def open_async(self, path: str, mode: str = "rb", **kwargs: Any) -> _AsyncFile:
        return _AsyncFile(await asyncio.to_thread(self.open, path, mode, **kwargs))


class _AsyncFile:
    """Makes the methods of a file awaitable."""

    def __init__(self, file: Any) -> None:
        self._file = file

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._file, name)
        return functools.partial(asyncio.to_thread, value) if callable(value) else value

    async def __aiter__(self) -> AsyncIterator[Any]:
        while line := await self.readline():
            yield line
