"""A folder as object store: the default. URIs are bare absolute paths, so that tasks and clients of this computer open
them with no configuration at all."""

from __future__ import annotations

import asyncio
import builtins
import datetime as dt
import errno
import os
import shlex
import shutil
import stat
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from wingbeat.common.privacy import make_folder
from wingbeat.concurrency.readers import WorkerThreads
from wingbeat.sdk.filesystem import staging
from wingbeat.sdk.filesystem.removal import remove_counting
from wingbeat.sdk.filesystem.trees import MOUNT_STAGING
from wingbeat.sdk.filesystem.walker import (
    WRITE,
    Folder,
    NotAFile,
    OnError,
    log_errors,
    make_usable,
    open_file,
    printable,
    walk,
    with_status,
)
from wingbeat.storage.descriptors import open_folder
from wingbeat.storage.layout import MANY_PROJECTS, owner_of
from wingbeat.storage.names import checked_elements
from wingbeat.storage.protocol import (
    ELSEWHERE,
    EntryUnusable,
    ObjectInfo,
    ObjectMissing,
    OutsideStorage,
    SkippedFolder,
    StorageFull,
    StorageUnavailable,
)
from wingbeat.storage.readonly import adding_to, set_writable

INCOMING = staging.INCOMING
"""Where objects are written before they get their name; inside the root, so that a rename is enough. Not listed."""

_SCHEMES = ("local://", "file://")
_MAX_PATH = 4096


def _without_scheme(uri: str) -> str:
    return uri.partition("://")[2] if uri.startswith(_SCHEMES) else uri


class FolderStorage:
    """A `Storage` in a local folder, which is created with mode 0700 if it does not exist."""

    isolated_domains: Sequence[str] = ()
    """The server's domains, if tasks see only their own project's folders. Links are then followed only for reading,
    and only within a project."""

    def __init__(self, root: Path | str) -> None:
        path = Path(root).absolute()
        with _problems(path):
            make_folder(path, 0o700)
            self.incoming = path.resolve() / INCOMING
            self.incoming.mkdir(mode=0o700, exist_ok=True)
        # Two spellings: URIs keep the one that was asked for, checks use the one without links.
        self.base_uri = str(path)
        self._real = str(path.resolve())
        self.raw_data_prefix = self.join("raw")
        self._listings = WorkerThreads(4, "listing")  # Long ones must not occupy the threads of other requests.

    async def check(self) -> None:
        if not os.access(self.base_uri, os.W_OK):
            raise StorageUnavailable(f"the storage folder {self.base_uri} is not writable")

    async def check_mounted(self) -> None:
        """Raise StorageUnavailable if the root itself is gone."""
        if not await asyncio.to_thread(os.path.isdir, self._real):
            raise StorageUnavailable(
                f"the storage folder {self.base_uri} does not exist. Mount its file system",
                answer="its folder is not mounted",
            )

    def join(self, *parts: str) -> str:
        return "/".join([self.base_uri, *checked_elements(parts, of="/".join(parts))])

    def relative(self, uri: str) -> str | None:
        """The path below the root as `uri` spells it; None for one that is elsewhere or contains `..`."""
        name = _without_scheme(uri)
        parts = [part for part in name.split("/") if part not in ("", ".")]
        if name.startswith("/") and ".." not in parts and "\0" not in name:
            for root in (self.base_uri, self._real):
                if (path := "/".join(["", *parts, ""])).startswith(root + "/"):
                    return path[len(root) :].strip("/")
        return None

    def path(self, uri: str, *, write: bool = False) -> Path:
        """The file that `uri` names, with all links resolved. Raises OutsideStorage."""
        name = _without_scheme(uri)
        if not name.startswith("/") or "\0" in name:
            raise OutsideStorage(f"{uri!r} is not a path under {self.base_uri}, {ELSEWHERE}")
        if ".." in name.split("/"):
            raise OutsideStorage(f"{uri!r} contains `..`; use the resolved path: realpath {shlex.quote(uri)}")
        try:
            real = os.path.realpath(name)
        except RecursionError:
            raise OutsideStorage(f"{uri!r} leads through too many symbolic links; store a copy instead") from None
        if real != self._real and not real.startswith(self._real + "/"):
            raise OutsideStorage(f"{uri!r} is outside {self.base_uri}, {ELSEWHERE}")
        if self.isolated_domains and (named := self.relative(name)) != (found := real[len(self._real) + 1 :]):
            owner = owner_of(named or "", self.isolated_domains)
            if write or owner in (None, MANY_PROJECTS) or owner != owner_of(found, self.isolated_domains):
                raise OutsideStorage(
                    f"{uri!r} leads through a symbolic link, which the server follows only to read within one project; "
                    "store a copy instead of the link"
                )
        return Path(real)

    def _object(self, uri: str, *, write: bool = False) -> Path:
        path = self.path(uri, write=write)
        if str(path) == self._real:
            raise OutsideStorage(f"{uri!r} is the storage root, not an object in it")
        return path

    def open_folder(self, path: Path, *, create: bool = False) -> AbstractContextManager[int]:
        """For a result of `path`: a link that has appeared in it since is not followed."""
        return open_folder(self._real, path.relative_to(self._real).parts, create=create, sync=True)

    def open_object(self, uri: str) -> BinaryIO:
        """For reading. Raises ObjectMissing, OutsideStorage."""
        if relative := self.relative(uri):  # Opening follows no link, so only a path that fails needs resolving.
            *folders, name = relative.split("/")
            with suppress(OSError), open_folder(self._real, folders) as folder:
                return open_file(folder, name)
        path = self._object(uri)
        with _missing(uri), self.open_folder(path.parent) as folder:
            return open_file(folder, path.name)

    async def get(self, uri: str, *, limit: int = 0) -> bytes:
        return await asyncio.to_thread(self._get, uri, limit)

    def _get(self, uri: str, limit: int) -> bytes:
        with _problems(uri), self.open_object(uri) as file:
            size = os.fstat(file.fileno()).st_size
            if limit and size > limit:
                raise ValueError(f"{uri} has {size} bytes, more than the read limit of {limit}")
            data = file.read()
        if limit and len(data) > limit:
            raise ValueError(f"{uri} grew past the read limit of {limit} bytes")
        return data

    async def get_range(self, uri: str, start: int, length: int) -> bytes:
        def read() -> bytes:
            with _problems(uri), self.open_object(uri) as file:
                return os.pread(file.fileno(), length, start)

        return await asyncio.to_thread(read)

    async def put(self, uri: str, data: bytes) -> None:
        await asyncio.to_thread(self._put, uri, data)

    def _put(self, uri: str, data: bytes) -> None:
        path = self._object(uri, write=True)
        with self.writing(path) as file:
            view = memoryview(data)
            while view:
                view = view[os.write(file, view) :]

    @contextmanager
    def writing(self, path: Path, *, replace: bool = True) -> Iterator[int]:
        """A new file's descriptor; it becomes `path` when the block ends well, durably, and is removed otherwise.
        Without `replace`, FileExistsError when `path` is there already."""
        with _problems(path):
            name, file = staging.new_file(self._real, 0o600, target=str(path))
            temporary = Path(name)
            try:
                yield file
                os.fsync(file)
                protected = self._upload_folders(path)
                if protected:
                    set_writable(temporary, False)
                with adding_to(protected), self.open_folder(path.parent, create=True) as folder:
                    if replace:
                        os.rename(temporary, path.name, dst_dir_fd=folder)
                    else:
                        _name_once(temporary, folder, path.name)
                    os.fsync(folder)
            finally:
                os.close(file)
                temporary.unlink(missing_ok=True)

    def _upload_folders(self, path: Path) -> tuple[Path, ...]:
        """The read-only parents of `path`: those below `uploads/<org>/<project>/<domain>`."""
        parts = path.relative_to(self._real).parts
        return tuple(path.parents[: max(len(parts) - 5, 0)]) if parts[:1] == ("uploads",) else ()

    async def head(self, uri: str) -> ObjectInfo:
        return await asyncio.to_thread(self._head, uri)

    def _head(self, uri: str) -> ObjectInfo:
        path = self._object(uri)
        with _problems(path), _missing(uri), self.open_folder(path.parent) as folder:
            found = os.lstat(path.name, dir_fd=folder)
        if not stat.S_ISREG(found.st_mode):
            raise ObjectMissing(f"{uri} is not an object")
        return ObjectInfo(size=found.st_size, modified_at=_modified_at(found))

    async def existing(self, *uris: str) -> set[str]:
        return await asyncio.to_thread(lambda: {uri for uri in uris if self._is_there(uri)})

    def _is_there(self, uri: str) -> bool:
        try:
            os.lstat(_without_scheme(uri))  # One system call for a missing file, instead of one per parent folder.
            if relative := self.relative(uri):  # A path without links needs no resolving.
                *parents, name = relative.split("/")
                with open_folder(self._real, parents) as folder:
                    if stat.S_ISREG(os.lstat(name, dir_fd=folder).st_mode):
                        return True
        except FileNotFoundError:
            return False
        except (OSError, ValueError):
            pass  # `_head` classifies it.
        try:
            self._head(uri)
        except (ObjectMissing, OutsideStorage):
            return False
        return True

    async def copy(self, source: str, target: str) -> None:
        await asyncio.to_thread(self._copy, source, target)

    def _copy(self, source: str, target: str) -> None:
        path = self._object(target, write=True)
        with (
            _problems(path),
            _missing(source),
            self.open_object(source) as reader,
            self.writing(path) as file,
            open(file, "wb", closefd=False) as writer,
        ):
            shutil.copyfileobj(reader, writer, 1 << 20)

    async def list(self, prefix: str) -> list[str]:
        return await asyncio.to_thread(lambda: sorted(self._list(prefix)))

    def _list(self, prefix: str) -> Iterator[str]:
        path = self.path(prefix)
        for uri, folder in self._walk(path, log_errors(path)):
            if len(uri) <= _MAX_PATH:
                yield from (uri + entry.name for entry in folder.entries if _is_object(entry))

    async def sizes(self, *uris: str) -> Sequence[dict[str, int]]:
        return await asyncio.wrap_future(self._listings.submit(lambda: [self._sizes(uri) for uri in uris]))

    def _sizes(self, uri: str) -> dict[str, int]:
        """A link inside a folder counts as empty, and what another user keeps unreadable is left out."""
        try:
            return {"": self._head(uri).size}
        except (OutsideStorage, EntryUnusable):
            return {}
        except ObjectMissing:
            return {
                folder.path + name: 0 if stat.S_ISLNK(seen.st_mode) else seen.st_size
                for _, folder in self._walk(self.path(uri), _raise_unless_denied)
                for name, seen in with_status(folder, _raise_unless_denied)
                if not stat.S_ISDIR(seen.st_mode)
            }

    async def versions(self, uri: str) -> dict[str, str]:
        return await asyncio.wrap_future(self._listings.submit(self._versions, uri))

    def _versions(self, uri: str) -> dict[str, str]:
        try:
            itself = self._head(uri)
            return {"": f"{itself.size} {itself.modified_at}"}
        except ObjectMissing:
            return {
                folder.path + name: f"{seen.st_size} {_modified_at(seen)}"
                for _, folder in self._walk(self.path(uri), _raise_unless_denied)
                for name, seen in with_status(folder, _raise_unless_denied)
                if not stat.S_ISDIR(seen.st_mode)
            }

    async def first_changed(self, folders: Sequence[str], since: dt.datetime) -> str:
        """The URI of one of these folders or their subfolders that gained or lost an entry after `since`, or empty."""
        changed = (
            uri
            for top in folders
            for uri, folder in self._walk(self.path(top), _raise_unless_denied)
            if _modified_at(os.fstat(folder.descriptor)) > since
        )
        return await asyncio.wrap_future(self._listings.submit(next, changed, ""))

    def _walk(self, path: Path, on_error: OnError) -> Iterator[tuple[str, Folder]]:
        """Each folder with its URI, which ends in a slash."""
        below = str(path)[len(self._real) :]
        with _problems(path), suppress(ObjectMissing), _missing(""), self.open_folder(path) as top:
            for folder in walk(".", dir_fd=top, on_error=on_error):
                staged = MOUNT_STAGING if below or folder.path else INCOMING
                folder.entries[:] = [entry for entry in folder.entries if entry.name != staged]
                yield f"{self.base_uri}{below}/{folder.path}", folder

    async def stored(self, skipped: builtins.list[SkippedFolder] | None = None) -> dict[str, ObjectInfo]:
        return await asyncio.to_thread(self._stored, [] if skipped is None else skipped)

    def _stored(self, skipped: builtins.list[SkippedFolder]) -> dict[str, ObjectInfo]:
        """Files whose URIs would be too long to use count as one object."""
        found: dict[str, ObjectInfo] = {}

        def report(path: str, error: OSError) -> None:
            uri = f"{self.base_uri}/{path}".rstrip("/")
            problem = f"{printable(uri)} cannot be listed: {error.strerror}"
            skipped.append(SkippedFolder(uri, problem, hidden=True, remedy="Check its owner and its disk"))

        for uri, folder in self._walk(Path(self._real), report):
            for name, seen in with_status(folder, report):
                if not stat.S_ISDIR(seen.st_mode):
                    key = (uri + name)[:_MAX_PATH]
                    size = seen.st_size + (found[key].size if key in found else 0)
                    found[key] = ObjectInfo(size=size, modified_at=_modified_at(seen))
        return found

    async def delete_prefix(self, prefix: str) -> int:
        return await asyncio.to_thread(self._delete_prefix, prefix)

    def _delete_prefix(self, prefix: str) -> int:
        name = Path(_without_scheme(prefix))
        if name.name != ".." and self.relative(prefix):  # A link is removed, and not what it leads to.
            path = self.path(str(name.parent), write=True) / name.name
        else:
            path = self._object(prefix, write=True)
        removed = 0
        errors: list[tuple[str, OSError]] = []

        def record(below: str, error: OSError) -> None:
            if not errors:
                errors.append((below, error))

        with (
            _problems(path),
            adding_to(self._upload_folders(path)),
            suppress(FileNotFoundError),
            self.open_folder(path.parent) as parent,
        ):
            make_usable(parent, WRITE)
            removed = remove_counting(parent, path.name, record)
        for below, error in errors:
            raise EntryUnusable(f"{printable(str(path / below))} cannot be removed: {error.strerror}") from error
        return removed


def _raise_unless_denied(path: str, error: OSError) -> None:
    if not isinstance(error, PermissionError):
        raise error


def _is_object(entry: os.DirEntry[str]) -> bool:
    """A link counts unless it leads to a folder."""
    try:
        return not entry.is_dir()
    except OSError:
        return True


def _modified_at(found: os.stat_result) -> dt.datetime:
    """A task can set times that `datetime` cannot hold."""
    return dt.datetime.fromtimestamp(min(max(found.st_mtime, 0), 1e11), dt.UTC)


def _name_once(temporary: Path, folder: int, name: str) -> None:
    """Give the file its name unless there is one of that name. A link does both in one step."""
    try:
        os.link(temporary, name, dst_dir_fd=folder)
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS, errno.EMLINK):
            raise
        if os.access(name, os.F_OK, dir_fd=folder):  # no links on this file system: two steps have to do
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), name) from None
        os.rename(temporary, name, dst_dir_fd=folder)


@contextmanager
def _missing(uri: str) -> Iterator[None]:
    try:
        yield
    except NotAFile:
        raise ObjectMissing(f"{uri} is not an object") from None
    except (FileNotFoundError, NotADirectoryError, IsADirectoryError):
        raise ObjectMissing(f"object {uri} not found") from None
    except OSError as error:
        if error.errno != errno.ELOOP:  # links that lead in a circle
            raise
        raise ObjectMissing(f"object {uri} not found") from None


@contextmanager
def _problems(path: Path | str) -> Iterator[None]:
    """Turn what the system says into words: which place, and what to do."""
    try:
        yield
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            what = "the disk is full" if error.errno == errno.ENOSPC else "the disk quota is exceeded"
            raise StorageFull(
                f"{what} at {path}: free some space there, or move the data folder (--data-dir)", answer=what
            ) from error
        if error.errno in (errno.EROFS, errno.EACCES, errno.EPERM, errno.EIO, errno.ESTALE):
            raise (EntryUnusable if isinstance(error, PermissionError) else StorageUnavailable)(
                f"{printable(str(path))} cannot be used: {os.strerror(error.errno)}. Check its owner and mode",
                answer=os.strerror(error.errno),
            ) from error
        raise
