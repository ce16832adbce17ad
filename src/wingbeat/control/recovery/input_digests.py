"""The rule for equal inputs, in a recovery and in the cache.

A file, folder or data frame at a path that the SDK has made up counts by its content, and by its name below that path.
Any other counts by its URI, because a task may read a date or a label from a folder's name.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import uuid
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

import msgpack
from cachetools import LRUCache
from flyteidl2.task.common_pb2 import Inputs

from wingbeat.catalog.locations import Location, in_literals
from wingbeat.catalog.operations import Operations
from wingbeat.catalog.versions import RANDOM_NAME, after_sdk_folder
from wingbeat.control.data.blobs import read_inputs
from wingbeat.control.rpc.errors import ControlError
from wingbeat.sdk.replay.contract import without_random_part
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage, layout
from wingbeat.storage.protocol import StorageRefusal
from wingbeat.storage.transfer import reading

CONTENT_BYTES = 2 << 30
"""A larger file, folder or frame counts by its URI."""
_OF_SDK = "_u_"
_REMEMBERED = 20_000
_READS_AT_ONCE = 4
_LISTINGS_AT_ONCE = 16

Files = dict[str, dict[str, int]]
"""By the URI of a file, folder or data frame: the sizes of its files, by their relative names."""


class InputDigests:
    """Equal digests mean that a task cannot tell the inputs apart, except by the random part of their URIs.

    The digest of data is remembered until one of its files is written to.
    All methods raise StorageUnavailable."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._contents: LRUCache[str, str] = LRUCache(_REMEMBERED)
        self._hashing: Operations[str] = Operations()
        self._slots = asyncio.Semaphore(_READS_AT_ONCE)
        self._listing_slots = asyncio.Semaphore(_LISTINGS_AT_ONCE)

    async def read(self, uri: str) -> Any | None:
        """None if they are gone or damaged."""
        with contextlib.suppress(ControlError, OutsideStorage, StorageRefusal):
            return await read_inputs(self._storage, uri)
        return None

    async def shape(self, inputs: Any, project: str) -> bytes:
        """Of the names and sizes of the files. It is cheap, and equal if `content` is."""
        return exact(self.by_shape(inputs, await self._files_of(inputs, project)))

    async def content(self, inputs: Any, project: str) -> bytes:
        found = await self._files_of(inputs, project)
        return exact(await self.by_content(inputs, found, await self.versions(found)))

    def comparable(self, locations: Iterable[Location], project: str) -> list[str]:
        """The URIs that may count by content. A confined task must not learn what another project's files hold."""
        domains = self._storage.isolated_domains
        paths = {each.uri: self._storage.relative(each.uri) or "" for each in locations if each.uri}
        return sorted(
            uri
            for uri, path in paths.items()
            if _own_name(path) is not None and (not domains or layout.owner_of(path, domains) == project)
        )

    async def files(self, uris: list[str]) -> Files:
        """Of the `comparable` data that exists and is not too large."""
        try:
            sizes = await self._storage.sizes(*uris) if uris else []
        except StorageRefusal:
            return {}  # The URIs are compared instead.
        found = zip(uris, sizes, strict=True)
        return {uri: files for uri, files in found if files and sum(files.values()) <= CONTENT_BYTES}

    async def versions(self, found: Files) -> dict[str, str]:
        """By URI, a text that differs after any of its files is added, removed or written to."""
        return dict(zip(found, await asyncio.gather(*map(self._version, found)), strict=True))

    def by_shape(self, inputs: Any, found: Files) -> Any:
        """The inputs with the names and sizes of files in place of their URIs."""
        return self._replaced(inputs, {uri: _digest(sorted(files.items())) for uri, files in found.items()})

    async def by_content(self, inputs: Any, found: Files, versions: dict[str, str]) -> Any:
        """The inputs with digests of files in place of their URIs."""
        digests = await asyncio.gather(*(self._content(uri, files, versions[uri]) for uri, files in found.items()))
        return self._replaced(inputs, dict(zip(found, digests, strict=True)))

    async def _files_of(self, inputs: Any, project: str) -> Files:
        return await self.files(self.comparable(in_literals(named.value for named in inputs.literals), project))

    def _replaced(self, inputs: Any, digests: dict[str, str]) -> Any:
        def stand_in(uri: str) -> str:
            if uri not in digests:
                return uri
            return f"{digests[uri]}/{_own_name(self._storage.relative(uri) or '')}"

        if digests:
            inputs = Inputs.FromString(inputs.SerializeToString())
            _replace_uris([named.value for named in inputs.literals], stand_in)
        return inputs

    async def _version(self, uri: str) -> str:
        try:
            async with self._listing_slots:
                return _digest(sorted((await self._storage.versions(uri)).items()))
        except (OutsideStorage, StorageRefusal):
            return uuid.uuid4().hex  # It equals no other.

    async def _content(self, uri: str, files: dict[str, int], version: str) -> str:
        key = f"{uri} {version} {_digest(sorted(files))}"
        digest = self._contents.get(key) or await self._hashing.run(key, partial(self._hash_in_thread, uri, files))
        self._contents[key] = digest
        return digest

    async def _hash_in_thread(self, uri: str, names: Iterable[str]) -> str:
        async with self._slots:
            return await asyncio.to_thread(self._hash, uri, names)

    def _hash(self, uri: str, names: Iterable[str]) -> str:
        digest = hashlib.sha256()
        try:
            for name in sorted(names):
                with reading(self._storage, _file(uri, name)) as (size, pieces):
                    digest.update(ascii((name, size)).encode())
                    for piece in pieces(0, -1) if size else ():
                        digest.update(piece)
        except (ObjectMissing, OutsideStorage, StorageRefusal):
            return uri
        return digest.hexdigest()


def exact(inputs: Any) -> bytes:
    """Without the custom context, which counts only for a task that reads it. The SDK's own keys there do count."""
    own = [each for each in inputs.context if each.key.startswith(_OF_SDK)]
    if len(own) < len(inputs.context):
        inputs = Inputs(literals=inputs.literals, context=own)
    return hashlib.sha256(inputs.SerializeToString(deterministic=True)).digest()


def context_digest(inputs: Any) -> str:
    pairs = sorted((each.key, each.value) for each in inputs.context if not each.key.startswith(_OF_SDK))
    return _digest(pairs)


def has_pickle(inputs: Any) -> bool:
    return any(each.pickled for each in in_literals(named.value for named in inputs.literals))


def _own_name(path: str) -> str | None:
    """What follows the random part of a path in the storage. None if it has no such part."""
    parts = path.rstrip("/").split("/")
    if parts[0] not in layout.UPLOADED:
        name = after_sdk_folder(path.rstrip("/"))
        return None if name is None else without_random_part(name)
    for index, part in enumerate(parts):
        if (index == 4 and layout.CONTENT_FOLDER.fullmatch(part)) or RANDOM_NAME.fullmatch(part):
            return without_random_part("/".join(parts[index + 1 :]))
    return None


def _file(uri: str, name: str) -> str:
    return f"{uri.rstrip('/')}/{name}" if name else uri


def _digest(value: object) -> str:
    return hashlib.sha256(ascii(value).encode()).hexdigest()


def _replace_uris(pending: list[Any], stand_in: Callable[[str], str]) -> None:
    """A URI that this misses only makes inputs differ."""

    def in_map(pairs: list[tuple[Any, Any]]) -> dict[Any, Any]:
        values = {key: stand_in(v) if key in ("path", "uri") and isinstance(v, str) else v for key, v in pairs}
        if values != dict(pairs) and isinstance(name := values.get("name"), str):
            values["name"] = without_random_part(name)
        return values

    while pending:
        scalar = (literal := pending.pop()).scalar
        pending += [*literal.collection.literals, *literal.map.literals.values()]
        match kind := scalar.WhichOneof("value"):
            case "union":
                pending.append(scalar.union.value)
            case "blob" | "structured_dataset":
                getattr(scalar, kind).uri = stand_in(getattr(scalar, kind).uri)
            case "binary" if scalar.binary.tag == "msgpack":
                with contextlib.suppress(msgpack.UnpackException, ValueError, TypeError):
                    value = msgpack.unpackb(scalar.binary.value, object_pairs_hook=in_map, strict_map_key=False)
                    scalar.binary.value = msgpack.packb(value)
