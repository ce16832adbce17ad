"""Open objects of a storage folder. What is written to one becomes visible when it is closed."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import io
import os
from collections.abc import AsyncIterator, Callable, Generator
from typing import Any

from . import staging, trees
from .writes import AtomicWrite

_INLINE_BYTES = 1 << 18
"""Smaller reads and writes take less time than handing them to a thread."""


class Upload(AtomicWrite, io.FileIO):
    """A new version of the object `target`."""

    def __init__(self, root: str, target: str, mode: str = "wb", permissions: int = 0o666) -> None:
        replaces = os.path.isfile(target)
        if "x" in mode and replaces:
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), target)
        staging.prepare(target)
        self._staged, descriptor = staging.new_file(root, permissions, os.path.splitext(target)[1][:32], target)
        self._pid = os.getpid()
        super().__init__(descriptor, "r+b" if "+" in mode else "wb")
        # Libraries infer a format from the name's extension, or open the name themselves.
        self.name = self._staged
        if "r" in mode or ("a" in mode and replaces):
            with open(target, "rb") as previous:
                trees.copy_content(previous.fileno(), descriptor)
            self.seek(0, os.SEEK_END if "a" in mode else os.SEEK_SET)
        self.begin(target)

    def write(self, data: Any) -> int:
        try:
            return super().write(data)
        except OSError as error:
            self.discard(error)
            raise

    def close(self) -> None:
        if self.closed or self._pid != os.getpid():  # A forked process must not publish its parent's file.
            return super().close()
        published = False
        try:
            self.check_interrupted()
            if self.complete:
                os.fsync(self.fileno())
                staging.publish(self._staged, self._target)
                published, self.name = True, self._target
        finally:
            if not published:
                with contextlib.suppress(OSError):
                    os.unlink(self._staged)
            super().close()


def open_object(root: str, path: str, mode: str) -> Any:
    """A binary file object."""
    if mode.strip("rb"):
        return (io.BufferedRandom if "+" in mode else io.BufferedWriter)(Upload(root, path, mode))
    try:
        file: Any = open(path, "rb")  # noqa: SIM115
    except (IsADirectoryError, NotADirectoryError):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path) from None
    file.path, file.size = path, os.fstat(file.fileno()).st_size
    return file


class Bytes(bytes):
    """`bytes` that also has the method of what a bucket returns, obstore's `Bytes`."""

    def to_bytes(self) -> bytes:
        return bytes(memoryview(self))

    def __reduce__(self) -> tuple[Any, ...]:
        return bytes, (self.to_bytes(),)


class Text(str):
    """The same for text mode, in which a bucket returns bytes too."""

    def to_bytes(self) -> bytes:
        return self.encode()

    __bytes__ = to_bytes

    def __reduce__(self) -> tuple[Any, ...]:
        return str, (str(self),)


def _content(data: bytes | str) -> Bytes | Text:
    return Text(data) if isinstance(data, str) else Bytes(data)


class _Done:
    def __await__(self) -> Generator[None, None, None]:
        yield from ()


class AsyncFile:
    """The methods of obstore's asynchronous reader and writer, and those of an `aiofiles` file."""

    def __init__(self, binary: Any, text: dict[str, Any] | None) -> None:
        """`text` has the arguments of TextIOWrapper, or is None for a binary file."""
        self._binary = binary
        self._upload = binary.raw if isinstance(binary.raw, Upload) else None
        self._file = binary if text is None else io.TextIOWrapper(binary, write_through=True, **text)

    @staticmethod
    async def _run(size: int, function: Callable[..., Any], *args: Any) -> Any:
        if size > _INLINE_BYTES:
            return await asyncio.to_thread(function, *args)
        await asyncio.sleep(0)
        return function(*args)

    @property
    def size(self) -> int:
        return os.fstat(self._binary.fileno()).st_size

    async def read(self, size: int | None = None) -> Bytes | Text:
        expected = self.size if size is None or size < 0 else size
        content: Bytes | Text = await self._run(expected, lambda: _content(self._file.read(size)))
        return content

    async def readall(self) -> Bytes | Text:
        return await self.read()

    async def readline(self, size: int = -1) -> Bytes | Text:
        return _content(await self._run(0, self._file.readline, size))

    async def readlines(self, hint: int = -1) -> list[Bytes | Text]:
        return [_content(line) for line in await self._run(self.size, self._file.readlines, hint)]

    async def write(self, data: Any) -> int:
        if isinstance(data, str):
            return int(await self._run(len(data), self._file.write, data))
        return int(await self._run(memoryview(data).nbytes, self._binary.write, data))

    def close(self) -> Any:
        """A bucket's reader closes without `await`, and its writer with it."""
        if self._upload is None:
            self._file.close()
            return _Done()
        self._upload.check_interrupted()
        if self._upload.complete:
            # It starts even if nobody awaits it, and keeps `self` alive, whose end would discard the upload.
            return asyncio.get_running_loop().run_in_executor(None, lambda: self._file.close())
        self._file.close()
        return _Done()

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._file, name)
        if not callable(value) or name in ("fileno", "readable", "seekable", "writable"):
            return value
        return lambda *args: asyncio.to_thread(value, *args)

    async def __aiter__(self) -> AsyncIterator[Bytes | Text]:
        while line := await self.readline():
            yield line

    async def __aenter__(self) -> AsyncFile:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __del__(self) -> None:
        """`put_stream` does not close its writer when the stream fails, and a bucket then stores nothing."""
        if self._upload is not None:
            self._upload.complete = False
        with contextlib.suppress(OSError):
            self._file.close()
