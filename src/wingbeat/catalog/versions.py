"""The versions of files and folders at paths of the user's choice, which can be overwritten.

Data at a path that the SDK chose is written once. Its inventory tells whether it is still whole.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import re
import stat
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

from cachetools import LRUCache

from wingbeat.catalog.locations import Location, in_literals
from wingbeat.catalog.operations import Operations
from wingbeat.sdk.filesystem.walker import printable
from wingbeat.sdk.replay.contract import without_random_part
from wingbeat.storage import OutsideStorage, Storage, layout
from wingbeat.storage.protocol import StorageRefusal

IsVisible = Callable[[str, str], bool]
"""Whether the tasks of a project see the server's own file at an absolute path."""

RANDOM_NAME = re.compile(r"[0-9a-f]{32}")
_OF_ATTEMPT = r".+(?:/[^/]+){2}/(?:a0|[0-9a-z]{20,})/\d+"
"""`<prefix>/<project>/<domain>/<run>/<action>/<attempt>`, with a name that the SDK gives to actions."""
_OF_APP = r"raw/apps(?:/[^/]+){4}"
_CHOSEN_BY_SDK = re.compile(rf"(?:{_OF_ATTEMPT}|{_OF_APP})/{RANDOM_NAME.pattern}(?:/|$)")
UNKNOWN = "unknown"
"""The version of data that the server cannot check."""
MAX_FILES = 50_000
"""A larger folder outside the storage is not checked."""
LARGE_FOLDER = 1000
"""Files. A fan-out lists such a folder once."""
_REMEMBERED = 256


def nothing_visible(project: str, path: str) -> bool:
    return False


def is_fixed(storage: Storage, uri: str) -> bool:
    """Whether the user chose the path."""
    relative = storage.relative(uri)
    if relative is None:
        return _local_path(uri) is not None or after_sdk_folder(uri) is None
    return relative.partition("/")[0] not in layout.UPLOADED and after_sdk_folder(relative) is None


def after_sdk_folder(path: str) -> str | None:
    """What follows the random name that the SDK has drawn in the raw data of an attempt or app. None for any other
    path: users also name their folders by UUIDs and digests."""
    drawn = _CHOSEN_BY_SDK.match(path)
    return path[drawn.end() :] if drawn else None


def changed_data(side: str, uris: Sequence[str], recorded: str, current: str) -> str:
    """Why a task's `input` or `output` may not be what it was. Empty if the two versions show that it is."""
    what = f"its {side} {printable(uris[0])}" + (" or another one" if len(uris) > 1 else "")
    if current == UNKNOWN:
        return f"the server cannot check whether {what} has changed; give it a `hash`"
    if recorded in ("", UNKNOWN):
        return f"the version of {what} was not recorded"
    return "" if recorded == current else f"{what} has changed"


class FileVersions:
    """Gives data a version that differs after any of its files is added, removed, replaced or written to.

    It inspects only the storage, and local files that the task can see, so a version tells a task nothing else."""

    def __init__(self, storage: Storage, is_visible: IsVisible = nothing_visible) -> None:
        self._storage = storage
        self._is_visible = is_visible
        self._listings: Operations[str] = Operations()
        self._large: LRUCache[str, str] = LRUCache(_REMEMBERED)

    def fixed_uris(self, literals: Iterable[Any]) -> tuple[str, ...]:
        """Of the files, folders and data frames that have no hash. A hash is the user's word for the version."""
        uris = {each.uri for each in in_literals(literals) if each.uri and each.is_data and not each.hashed}
        return tuple(sorted(uri for uri in uris if is_fixed(self._storage, uri)))

    def stored_folders(self, locations: Iterable[Location]) -> tuple[str, ...]:
        """The folders in the storage that have no hash and no fixed path. Tasks can add files to them.

        They keep the order of `locations`, because that of their random URIs differs between equal inputs."""
        uris = dict.fromkeys(each.uri for each in locations if each.is_data and not each.is_file and not each.hashed)
        return tuple(uri for uri in uris if self._storage.relative(uri) and not is_fixed(self._storage, uri))

    def uploaded_names(self, locations: Iterable[Location]) -> list[str]:
        """The hash of an uploaded file is from the SDK, and not the user's word. It leaves out the name."""
        paths = ((self._storage.relative(each.uri) or "").split("/") for each in locations if each.hashed)
        return [without_random_part(path[-1]) for path in paths if path[0] in layout.UPLOADED]

    async def of(self, project: str, uris: Sequence[str], moment: str) -> str:
        """One version for all `uris`: empty if there are none, and UNKNOWN if one cannot be checked.

        Requests with the same `moment` may share a listing. Raises StorageUnavailable."""
        versions = []
        for uri in uris:
            key = f"{moment}\0{uri}"
            version = self._large.get(key) or await self._listings.run(key, partial(self._version, key, project, uri))
            if version == UNKNOWN:
                return UNKNOWN
            versions.append(version)
        return _digest(versions) if versions else ""

    async def _version(self, key: str, project: str, uri: str) -> str:
        files = await self._files(project, uri)
        version = UNKNOWN if files is None else _digest(sorted(files.items()))
        if files is None or len(files) >= LARGE_FOLDER:
            self._large[key] = version
        return version

    async def _files(self, project: str, uri: str) -> Mapping[str, object] | None:
        if self._storage.relative(uri) is not None:
            try:
                if is_fixed(self._storage, uri):
                    return await self._storage.versions(uri)
                return (await self._storage.sizes(uri))[0]  # Unlike times, they survive a restore.
            except (OutsideStorage, StorageRefusal):
                return None
        if (path := _local_path(uri)) is None:
            return None
        return await asyncio.to_thread(_local_files, path, partial(self._is_visible, project))


def _local_path(uri: str) -> str | None:
    path = uri.removeprefix("file://")
    return path if path.startswith("/") else None


def _digest(value: object) -> str:
    return hashlib.blake2s(ascii(value).encode(), digest_size=12).hexdigest()


def _local_files(top: str, is_visible: Callable[[str], bool]) -> dict[str, str] | None:
    """It follows links, as the task does. None if it may not or cannot see everything."""
    files: dict[str, str] = {}
    pending = [(top, True)]
    try:
        while pending:
            path, may_lead_elsewhere = pending.pop()
            if len(files) > MAX_FILES or (may_lead_elsewhere and not is_visible(path)):
                return None
            try:
                status = os.stat(path)  # noqa: PTH116  A Path for each file would double the time.
            except FileNotFoundError:
                continue
            if stat.S_ISDIR(status.st_mode):
                files[path] = "folder"
                with os.scandir(path) as entries:
                    pending += [(each.path, each.is_symlink()) for each in entries]
            elif stat.S_ISREG(status.st_mode):
                files[path] = f"{status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}"
            else:
                return None
    except (OSError, ValueError):
        return None
    return files
