"""The backup format: a gzipped tar file that is written and read as a stream. Its members, in order:

manifest.json         a `Manifest`
database/TABLE/N      a `Batch` of rows, in msgpack
data/...              the data folder
storage/...           the storage folder, unless storage is a bucket or was left out
end                   empty; proves that nothing was cut off

A directory follows its content, so that it can be made read-only. Gzip's checksums cover everything.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import gzip
import io
import os
import stat
import tarfile
import time
import zlib
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any

import msgspec

from wingbeat.backup import BackupError
from wingbeat.backup.compression import Compressor
from wingbeat.sdk.filesystem.walker import OnError, open_file, raise_errors, reporting

FORMAT = 1
FORMAT_WITHOUT_STORAGE = 2
"""The same without the storage folder, which earlier releases would restore as empty."""
MANIFEST, END = "manifest.json", "end"
CHUNK = 1 << 20
HOLE = bytes(CHUNK)
"""Such a chunk is restored without taking disk space, so that a sparse file stays sparse."""
MAX_BATCH = 256 << 20


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    format: int = FORMAT
    version: str
    created_at: dt.datetime
    migrations: list[int]
    layout: int
    """Of the data folder; 0 for that of `wingbeat serve`."""
    data_dir: str
    storage: str
    """An absolute path or the URI of a bucket."""
    slurm: bool | None = None
    """Whether jobs need the storage where it is. None in backups of earlier releases."""

    @property
    def has_storage(self) -> bool:
        return self.storage.startswith("/") and self.format != FORMAT_WITHOUT_STORAGE


class Batch(msgspec.Struct, frozen=True):
    table: str
    columns: list[str]
    rows: list[tuple[Any, ...]]


class _Format(msgspec.Struct):
    format: int


class Writer:
    """Writes tar blocks itself: `TarFile` keeps every header in memory, and fails on a file that shrinks."""

    def __init__(self, stream: Compressor) -> None:
        self._stream = stream

    def add_bytes(self, name: str, data: bytes) -> None:
        member = tarfile.TarInfo(name)
        member.size, member.mode, member.mtime = len(data), 0o600, int(time.time())
        self._add(member, io.BytesIO(data))

    def add_path(
        self,
        name: str,
        path: Path,
        found: os.stat_result,
        *,
        dir_fd: int | None = None,
        on_error: OnError = raise_errors,
    ) -> None:
        """Sockets, pipes, devices and what has vanished are skipped. `on_error` gets what cannot be opened."""
        member = tarfile.TarInfo(name)
        member.mode, member.mtime = found.st_mode & 0o777, int(found.st_mtime)
        content: IO[bytes] | None = None
        with reporting(on_error, name):
            if stat.S_ISREG(found.st_mode):
                content = open_file(dir_fd, str(path.resolve() if dir_fd is None else path))
                member.size = os.fstat(content.fileno()).st_size
            elif stat.S_ISLNK(found.st_mode):
                member.type, member.linkname, content = tarfile.SYMTYPE, os.readlink(path, dir_fd=dir_fd), io.BytesIO()
            elif stat.S_ISDIR(found.st_mode):
                member.type, content = tarfile.DIRTYPE, io.BytesIO()
        if content is not None:
            with content:
                self._add(member, content)

    def _add(self, member: tarfile.TarInfo, content: IO[bytes]) -> None:
        self._stream.write(member.tobuf(tarfile.PAX_FORMAT))
        left = member.size
        while left:
            # Only a running attempt truncates its files, and it starts again after a restore.
            left -= self._stream.write(content.read(min(left, CHUNK)) or bytes(min(left, CHUNK)))
        self._stream.write(bytes(-member.size % tarfile.BLOCKSIZE))

    def finish(self) -> None:
        self.add_bytes(END, b"")
        self._stream.write(bytes(2 * tarfile.BLOCKSIZE))
        self._stream.flush()


class _BoundedGzip(gzip.GzipFile):
    def read(self, size: int | None = -1) -> bytes:
        if size is None or not 0 <= size <= MAX_BATCH:
            raise tarfile.ReadError("a member is too large")
        return super().read(size)


@contextlib.contextmanager
def _damage(path: Path) -> Iterator[None]:
    try:
        yield
    except (tarfile.TarError, gzip.BadGzipFile, EOFError, zlib.error, msgspec.MsgspecError, ValueError) as error:
        raise BackupError(
            f"{path} is truncated, corrupt or not a Wingbeat backup ({error}). Copy it again, or use another backup"
        ) from error


def members(path: Path) -> Iterator[tuple[tarfile.TarInfo, IO[bytes]]]:
    """Each member with its content. The checksum is verified after the last one."""
    with _damage(path), _BoundedGzip(path, "rb") as stream, tarfile.TarFile(fileobj=stream) as tar:
        last = ""
        while member := tar.next():
            tar.members.clear()  # type: ignore[attr-defined]
            if (member.name == MANIFEST) != (not last):
                raise ValueError(f"it must start with its only {MANIFEST}")
            _check_member(member)
            last = member.name
            yield member, (tar.extractfile(member) if member.isfile() else None) or io.BytesIO()
        while stream.read(CHUNK):
            pass
        if last != END:
            raise ValueError("its end is missing")


def _check_member(member: tarfile.TarInfo) -> None:
    top, *rest = member.name.split("/")
    types: tuple[bytes, ...] = ()
    if (top == "database" and rest) or member.name in (MANIFEST, END):
        types = (tarfile.REGTYPE,) if member.size <= MAX_BATCH else ()
    elif top == "data" and rest:
        types = (tarfile.REGTYPE, tarfile.DIRTYPE)
    elif top == "storage" and rest:
        types = (tarfile.REGTYPE, tarfile.DIRTYPE, tarfile.SYMTYPE)
    unsafe = {"", ".", ".."} & set(rest) or "\0" in member.name + member.linkname
    if unsafe or member.type not in types or member.issparse() or member.size < 0:
        raise ValueError(f"the member {member.name[:200]!r} is not allowed")


def verify(path: Path) -> tuple[Manifest, int]:
    """Read the whole backup. Returns its manifest and unpacked size."""
    manifest, sizes = measure(path)
    return manifest, sizes.total()


def measure(path: Path) -> tuple[Manifest, Counter[str]]:
    """As `verify`, with the size of each section."""
    with _damage(path):
        found = members(path)
        data = next(found)[1].read()
        if (number := msgspec.json.decode(data, type=_Format).format) not in (FORMAT, FORMAT_WITHOUT_STORAGE):
            raise BackupError(f"{path} has backup format {number}, which needs a newer version. Upgrade Wingbeat")
        sizes: Counter[str] = Counter()
        for member, content in found:
            if (section := member.name.partition("/")[0]) == "database":
                sizes[section] += member.size
                msgspec.msgpack.decode(content.read(), type=Batch)
            while chunk := content.read(CHUNK):
                sizes[section] += len(chunk) * (chunk != HOLE)
        return msgspec.json.decode(data, type=Manifest), sizes
