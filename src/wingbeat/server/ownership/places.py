"""Reads and writes the owner record of a database, a folder or a bucket prefix."""

from __future__ import annotations

import asyncio
import os
from abc import ABC, abstractmethod
from pathlib import Path
from typing import TYPE_CHECKING, cast

from wingbeat.database import Connection, Database
from wingbeat.server.ownership.record import Record
from wingbeat.storage import FolderStorage, ObjectMissing, Storage, StorageUnavailable
from wingbeat.storage.layout import OWNER_RECORD

if TYPE_CHECKING:
    from wingbeat.storage.objects import ObjectStorage

OWNER_TOPIC = "owner"
"""The database's owner record has changed."""
_MIGRATION = 24
_TASK_DATA = ("uploads", "runs")


class Place(ABC):
    """Something that only its owner may use. Methods raise StorageUnavailable or DatabaseUnavailable."""

    def __init__(self, name: str, description: str, path: Path | None) -> None:
        self.name = name
        """Differs between a place and its copy."""
        self.description = description
        self.path = path and path.resolve()

    @abstractmethod
    async def read(self) -> bytes | None:
        """None if there is no record."""

    @abstractmethod
    async def write(self, data: bytes, previous: bytes | None) -> bool:
        """False if the record is no longer `previous`. A storage notices that only if `previous` is None."""

    @abstractmethod
    async def has_data(self) -> bool: ...

    def moved_from(self, record: Record) -> str:
        """The earlier path of a storage folder, which stored runs still name. Empty if it has not moved."""
        return ""


class DatabasePlace(Place):
    def __init__(self, database: Database, name: str, description: str, path: Path | None) -> None:
        super().__init__(name, description, path)
        self._database = database

    @staticmethod
    def name_of(c: Connection) -> str:
        """A URL may change. A restore applies the migrations anew, so their time tells a database from its copy."""
        return f"database {c.query('SELECT applied_at FROM schema_migrations WHERE number = ?', (_MIGRATION,))[0][0]}"

    async def read(self) -> bytes | None:
        ((text,),) = await self._database.read(lambda c: c.query("SELECT owner FROM installation"))
        return text.encode() or None

    async def write(self, data: bytes, previous: bytes | None) -> bool:
        def swap(c: Connection) -> bool:
            c.notify(OWNER_TOPIC, "")
            values = data.decode(), (previous or b"").decode()
            return c.execute("UPDATE installation SET owner = ? WHERE owner = ?", values) > 0

        return await self._database.write(swap)

    async def has_data(self) -> bool:
        return False  # None that could be another installation's.


class _StoragePlace(Place):
    def __init__(self, storage: Storage, description: str, path: Path | None) -> None:
        super().__init__(str(path.resolve()) if path else storage.base_uri, f"{description} {storage.base_uri}", path)
        self._storage, self._uri = storage, storage.join(OWNER_RECORD)

    async def read(self) -> bytes | None:
        try:
            return await self._storage.get(self._uri)
        except ObjectMissing:
            return None


class FolderPlace(_StoragePlace):
    """It has data if one of the subfolders `contents` is not empty."""

    def __init__(self, folder: FolderStorage, description: str, contents: tuple[str, ...] = _TASK_DATA) -> None:
        super().__init__(folder, description, Path(folder.base_uri))
        self._folder, self._contents = folder, contents

    def moved_from(self, record: Record) -> str:
        moved = self._contents == _TASK_DATA and Path(record.place).resolve() != self.path
        return record.place if moved else ""

    async def write(self, data: bytes, previous: bytes | None) -> bool:
        def write() -> bool:
            try:
                with self._folder.writing(Path(self.name, OWNER_RECORD), replace=previous is not None) as file:
                    os.fchmod(file, 0o644)  # Another user's server must be able to name the owner.
                    with open(file, "wb", closefd=False) as writer:
                        writer.write(data)
            except FileExistsError:
                return False
            except OSError as error:
                raise StorageUnavailable(f"{self._uri} cannot be written: {error.strerror}") from error
            return True

        return await asyncio.to_thread(write)

    async def has_data(self) -> bool:
        return await asyncio.to_thread(lambda: any(any(Path(self.name, name).glob("*")) for name in self._contents))


class BucketPlace(_StoragePlace):
    def __init__(self, bucket: ObjectStorage, description: str) -> None:
        super().__init__(bucket, description, None)
        self._bucket = bucket

    async def write(self, data: bytes, previous: bytes | None) -> bool:
        if previous is None:
            return await self._bucket.create(self._uri, data)
        await self._bucket.put(self._uri, data)
        return True

    async def has_data(self) -> bool:
        return any([await self._bucket.has_objects(self._bucket.join(name)) for name in _TASK_DATA])


def storage_place(storage: Storage) -> Place:
    if isinstance(storage, FolderStorage):
        return FolderPlace(storage, "the storage")
    return BucketPlace(cast("ObjectStorage", storage), "the storage")
