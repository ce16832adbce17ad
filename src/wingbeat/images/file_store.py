"""The files that environments share. Each is stored once, and an environment consists of hard links to them.

    objects/<name>   a file of a package or an image, named by its place in an environment, its mode and its content
    bytecode/<name>  the bytecode of one of them; see bytecode.py
    index            the object that each file of uv's cache was stored as, so that it is read only once
    accepted/<name>  a file that was released with another hash than its wheel lists; see intake.py

The store is a cache: deleting any of it costs time and space, and damages no environment. An entry without another
link is garbage. Names are only hints. An object is reused if it compares equal, or if the index says that it did and
neither file has changed since.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import stat
import time
import uuid
import zlib
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec

from wingbeat.images.failures import BuildFailed
from wingbeat.images.forks import MAX_BATCHES, map_in_forks
from wingbeat.images.locks import locked
from wingbeat.images.trees import Identity, identity, try_link
from wingbeat.images.wheels import hash_file

LARGE = 1 << 20
_SAMPLE = 1 << 16
_FILE_COST, _BATCH_COST = 1 << 17, 1 << 24
"""In bytes that take as long to store."""
_MAX_FORKS, _BATCHES_PER_FORK = 5, 4
_UNLINK_THREADS = 16
_PYTHON_FOLDER = re.compile(r"^lib/python[^/]*/")
_ABANDONED_SECONDS = 3600

_Index = dict[str, tuple[str, Identity | None, str]]
"""By source file: the object's name, identity and hash."""


class NewFile(msgspec.Struct, frozen=True):
    """A file of an environment that is not in the store yet."""

    place: str
    """Its path in the environment."""
    info: os.stat_result
    """Of its content, if it is a link."""
    mode: int
    """The permissions that it gets."""
    target: str = ""
    """The file in uv's cache, if it is a symbolic link to one."""

    @property
    def is_cached(self) -> bool:
        """Whether its content also belongs to someone else, and so must be copied and left unchanged."""
        return bool(self.target) or self.info.st_nlink > 1

    @property
    def is_shareable(self) -> bool:
        """Not an environment's own records, nor an image's small files, whose modification times matter to tools such
        as make and to HTTP caches."""
        return "/" in self.place and (self.info.st_size >= LARGE or not self.place.startswith("tree/"))


def name_of(*parts: object) -> str:
    return hashlib.blake2b(repr(parts).encode(), digest_size=16).hexdigest()


class FileStore:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.objects = root / "objects"
        self.bytecode = root / "bytecode"

    def create(self) -> None:
        for folder in (self.root.parent, self.root, self.objects, self.bytecode):
            folder.mkdir(mode=0o700, exist_ok=True)

    def add(
        self,
        directory: Path,
        files: Sequence[NewFile],
        *,
        in_use: bool = False,
        within: Path | None = None,
        waiting: Callable[[], None] | None = None,
        done: Callable[[], None] = lambda: None,
        hashes: dict[str, str] | None = None,
    ) -> int:
        """Replace these files of an environment with links to the store, and return the bytes that this added to the
        disk. If it is `in_use`, no regular file is missing at any time. With `within`, symbolic links must lead there.
        `done` is called after each file, and `hashes` gets the hash of each by its place."""
        self.create()
        added = 0
        _unlink_all([f"{directory}/{file.place}" for file in files if file.target])
        with locked(self.root / "lock", waiting):
            index = self._read_index()
            before = dict(index)
            batches = _batches(files)
            forks = 0 if in_use else min(_MAX_FORKS, (os.cpu_count() or 1) - 1, len(batches) // _BATCHES_PER_FORK)
            addition = _Addition(directory, self.objects, before, in_use, within)
            with contextlib.closing(map_in_forks(addition.add_all, batches, forks)) as results:
                for result in results:
                    added += result.size
                    index.update(result.index)
                    if hashes is not None:
                        hashes.update(result.hashes)
                    for _ in result.hashes:
                        done()
            if index != before:
                self._write_index(index)
        return added

    def collect(self) -> None:
        """Remove what no environment links to. If a build links a file meanwhile, it only keeps it to itself."""
        _remove_unlinked(self.bytecode)
        if _remove_unlinked(self.objects):
            with contextlib.suppress(BlockingIOError), locked(self.root / "lock", block=False):
                names = set(os.listdir(self.objects))
                self._write_index({key: value for key, value in self._read_index().items() if value[0] in names})

    def _read_index(self) -> _Index:
        try:
            return msgspec.msgpack.decode((self.root / "index").read_bytes(), type=_Index)
        except (FileNotFoundError, msgspec.DecodeError):
            return {}

    def _write_index(self, index: _Index) -> None:
        (self.root / "index").unlink(missing_ok=True)
        (self.root / "index").write_bytes(msgspec.msgpack.encode(index))


def _batches(files: Sequence[NewFile]) -> list[list[NewFile]]:
    """Of about equal cost. The large files come first, so that none is left for the end."""
    total = sum(file.info.st_size + _FILE_COST for file in files)
    enough = max(_BATCH_COST, total / (MAX_BATCHES - 1))
    batches: list[list[NewFile]] = []
    cost = enough
    for file in sorted(files, key=lambda file: -(file.info.st_size // LARGE)):
        if cost >= enough:
            batches.append([])
            cost = 0
        batches[-1].append(file)
        cost += file.info.st_size + _FILE_COST
    return batches


class _Added(msgspec.Struct):
    size: int = 0
    """Bytes that the files added to the disk."""
    hashes: dict[str, str] = {}
    """Of each file, by its place."""
    index: _Index = {}
    """The new entries."""


class _Addition:
    """Adds files of one environment. It changes only the disk, so several processes can each add their own files."""

    def __init__(self, directory: Path, objects: Path, index: _Index, in_use: bool, within: Path | None) -> None:
        self._directory = str(directory)
        self._objects = str(objects)
        self._index = index
        self._in_use = in_use
        self._within = within and os.path.join(os.path.realpath(within), "")
        self._suffix = f".{uuid.uuid4().hex[:8]}"

    def add_all(self, files: Sequence[NewFile]) -> _Added:
        added = _Added()
        for file in files:
            added.size += self._add(file, added)
        return added

    def _add(self, file: NewFile, added: _Added) -> int:
        path, size = f"{self._directory}/{file.place}", file.info.st_size
        # With the place in the name, no two files of one environment are the same file.
        place = _PYTHON_FOLDER.sub("", file.place, count=1)
        key = (
            f"{file.info.st_ino:x} {file.info.st_mtime_ns:x} {size:x} {file.mode:o} {zlib.crc32(os.fsencode(place)):x}"
        )
        if known := self._index.get(key):
            stored = f"{self._objects}/{known[0]}"
            if _identity_of(stored) == known[1] and self._link(stored, path, file):
                added.hashes[file.place] = known[2]
                return 0
        with self._open(path, file) as source:
            added.hashes[file.place] = hash_file(source)
            if not file.is_shareable:
                self._own(source, path, file)
                return file.info.st_blocks * 512
            sample = zlib.crc32(os.pread(source, _SAMPLE, 0))
            if size > _SAMPLE:
                sample = zlib.crc32(os.pread(source, _SAMPLE, size - _SAMPLE), sample)
            name = name_of(place, file.mode, size, sample)
            stored = f"{self._objects}/{name}"
            exists = os.access(stored, os.F_OK)
            reused = exists and _equal(source, stored, file) and self._link(stored, path, file)
            if not reused:
                self._own(source, path, file)
                if exists:
                    Path(stored).unlink(missing_ok=True)
                with contextlib.suppress(FileExistsError):
                    try_link(path, stored)
        if file.is_cached:
            added.index[key] = name, _identity_of(path), added.hashes[file.place]
        return 0 if reused else file.info.st_blocks * 512

    @contextlib.contextmanager
    def _open(self, path: str, file: NewFile) -> Iterator[int]:
        source = os.open(file.target or path, os.O_RDONLY | os.O_NONBLOCK)
        try:
            # Checked on the open file, because the project's other builds can change its cache.
            if file.target and self._within and not os.readlink(f"/proc/self/fd/{source}").startswith(self._within):
                raise BuildFailed(f"{file.place} is a link to a file outside uv's cache")
            if identity(os.fstat(source)) != identity(file.info):
                raise BuildFailed(f"{file.place} changed in uv's cache during the build; run again")
            yield source
        finally:
            os.close(source)

    def _link(self, stored: str, path: str, file: NewFile) -> bool:
        """False if the object was collected meanwhile, or cannot have another link."""
        part = path if file.target else self._part(path, file)
        try:
            if not try_link(stored, part):
                return False
        except FileNotFoundError:
            return False
        if part != path:
            self._replace(part, path)
        return True

    def _own(self, source: int, path: str, file: NewFile) -> None:
        if not file.is_cached:
            os.fchmod(source, file.mode)
            return
        part = self._part(path, file) if self._in_use else path
        if not self._in_use and not file.target:
            os.unlink(path)
        target = os.open(part, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            _copy(source, target, file.info.st_size)
            os.fchmod(target, file.mode)
            os.utime(target, ns=(file.info.st_atime_ns, file.info.st_mtime_ns))
        finally:
            os.close(target)
        if self._in_use:
            self._replace(part, path)

    def _part(self, path: str, file: NewFile) -> str:
        return f"{path.rpartition('/')[0]}/{self._suffix}{id(file):x}"

    def _replace(self, part: str, path: str) -> None:
        if not self._in_use:
            os.unlink(path)  # Renaming over it would make ext4 write the new file out at once.
        os.rename(part, path)
        if self._in_use:
            Path(part).unlink(missing_ok=True)  # Renaming a file over another of its links does nothing.


def _unlink_all(paths: Sequence[str]) -> None:
    """Each call can wait for the disk: on a network file system, or where freed blocks are discarded at once."""

    def unlink(first: int) -> None:
        for path in paths[first::_UNLINK_THREADS]:
            os.unlink(path)

    with ThreadPoolExecutor(_UNLINK_THREADS) as threads:
        list(threads.map(unlink, range(min(len(paths), _UNLINK_THREADS))))


def _identity_of(path: str) -> Identity | None:
    try:
        return identity(os.lstat(path))
    except FileNotFoundError:
        return None


def _equal(source: int, stored: str, file: NewFile) -> bool:
    try:
        other = os.open(stored, os.O_RDONLY)
    except (FileNotFoundError, PermissionError):
        return False
    try:
        info = os.fstat(other)
        return (info.st_size, stat.S_IMODE(info.st_mode)) == (file.info.st_size, file.mode) and all(
            os.pread(source, LARGE, offset) == os.pread(other, LARGE, offset)
            for offset in range(0, info.st_size, LARGE)
        )
    finally:
        os.close(other)


def _copy(source: int, target: int, size: int) -> None:
    offset = 0
    # It shares blocks on Btrfs and XFS. Where it is unsupported or fails, the plain copy goes on or reports why.
    with contextlib.suppress(OSError, AttributeError):
        while offset < size and (count := os.copy_file_range(source, target, size - offset, offset, offset)):
            offset += count
    while offset < size and (chunk := os.pread(source, LARGE, offset)):
        offset += os.pwrite(target, chunk, offset)


def _remove_unlinked(folder: Path) -> bool:
    """Names that start with a dot are still being written. Returns whether anything was removed."""
    removed = False
    with contextlib.suppress(FileNotFoundError), os.scandir(folder) as entries:
        for entry in entries:
            with contextlib.suppress(FileNotFoundError):
                info = entry.stat(follow_symlinks=False)
                unused = (
                    time.time() - info.st_ctime > _ABANDONED_SECONDS if entry.name[0] == "." else info.st_nlink == 1
                )
                if unused:
                    os.unlink(entry)
                    removed = True
    return removed
