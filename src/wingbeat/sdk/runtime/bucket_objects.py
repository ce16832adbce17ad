"""Keeps the name and the content of an object whole, in any bucket.

obstore parses a URI as a URL, so `#` and `?` end the key. `File.download_sync` takes a name for a pattern. And closing
a writer publishes whatever it has received.
"""

from __future__ import annotations

import functools
import os
import shutil
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any

from ..filesystem.writes import AtomicWrite
from ..needs import replace, replace_coroutine

FEATURE = "whole objects in buckets"
_SPLIT = "def obstore.fsspec:FsspecStore._split_path(path)"
_BUFFERED = "def obstore.fsspec:BufferedFile(fs,path,mode)"
_OPEN = "async flyte.storage:open(path,mode)"
_DOWNLOAD = "def,async flyte.io:File.download_sync(local_path)"
NEEDS = (_SPLIT, _BUFFERED, _OPEN, _DOWNLOAD, "def flyte.storage:get_random_local_path")
_SCHEMES = tuple(f"{name}://" for name in ("s3", "s3a", "gs", "gcs", "abfs", "abfss", "adl", "az", "azure"))
_SPECIAL = frozenset("*?[#")
"""fsspec expands patterns, and obstore cannot write a local file whose name ends like `#1`."""
_BLOCK = 8 << 20
_Function = Callable[..., Any]


def _in_bucket(uri: object) -> bool:
    return str(uri).startswith(_SCHEMES)


def _whole_keys(original: _Function) -> _Function:
    @functools.wraps(original)
    def split_path(self: Any, path: str) -> tuple[str, str]:
        bucket, key = original(self, path)
        if _in_bucket(path):
            key = path.partition("://")[2].partition("/")[2].lstrip("/")
        return bucket, key

    return split_path


def _without_patterns(original: _Function) -> _Function:
    @functools.wraps(original)
    def download_sync(self: Any, local_path: Any = None, **options: Any) -> Any:
        if not _in_bucket(self.path) or _SPECIAL.isdisjoint(self.path):
            return original(self, local_path, **options)
        target = Path(local_path or import_module("flyte.storage").get_random_local_path(self.path)).absolute()
        if str(local_path).endswith(os.sep) or target.is_dir():
            target /= self.path.rpartition("/")[2]
        target.parent.mkdir(parents=True, exist_ok=True)
        with self.open_sync("rb") as source, target.open("wb") as copy:
            shutil.copyfileobj(source, copy, _BLOCK)
        return str(target)

    return download_sync


class _AsyncWriter(AtomicWrite):
    """Stands for obstore's writer, which stores nothing unless it is closed."""

    def __init__(self, writer: Any, target: str) -> None:
        self._writer = writer
        self.begin(target)

    async def _send(self, request: Any) -> Any:
        try:
            return await request
        except BaseException as error:
            self.discard(error)
            raise

    async def write(self, data: Any) -> Any:
        return await self._send(self._writer.write(data))

    async def flush(self) -> None:
        await self._send(self._writer.flush())

    async def close(self) -> None:
        self.check_interrupted()
        if self.complete:
            await self._writer.close()

    def closed(self) -> Any:
        return self._writer.closed()

    async def __aenter__(self) -> _AsyncWriter:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


async def _open(original: _Function, path: Any, mode: str = "rb", **options: Any) -> Any:
    file = await original(path, mode, **options)
    return _AsyncWriter(file, path) if "w" in mode and _in_bucket(path) else file


def _atomic(original: Any) -> type:
    class BufferedFile(AtomicWrite, original):  # type: ignore[misc]
        def __init__(self, *args: Any, **options: Any) -> None:
            super().__init__(*args, **options)
            self.begin(self.path)

        def write(self, data: Any) -> Any:
            try:
                return super().write(data)
            except (TypeError, ValueError):  # It has refused the call, and lost nothing.
                raise
            except BaseException as error:
                self.discard(error)
                raise

        def close(self) -> None:
            if self.writable():
                self.check_interrupted()
                self.closed = not self.complete
            super().close()

    return BufferedFile


def install() -> None:
    replace(_SPLIT, _whole_keys)
    replace(_DOWNLOAD, _without_patterns)
    replace(_BUFFERED, _atomic)
    replace_coroutine(_OPEN, _open)
