"""A power failure leaves a written object whole. The SDK would read empty outputs as None, and empty inputs as
the task's defaults. `tests/faults/test_power_cut.py` has a real file system."""

import asyncio
import errno
import os
from pathlib import Path

import pytest

from wingbeat.sdk.filesystem import staging
from wingbeat.sdk.filesystem.folder import FolderFileSystem
from wingbeat.storage import FolderStorage


@pytest.fixture
def survivors(monkeypatch):
    """By file name: how many bytes were on the disk when it was published."""
    synced, found = {}, {}

    def fsync(descriptor):
        info = os.fstat(descriptor)
        synced[info.st_ino] = info.st_size

    def observed(rename):
        def publish(source, target):
            rename(source, target)
            for path in (Path(target), *Path(target).rglob("*")):
                if path.is_file():
                    found[path.name] = synced.get(path.stat().st_ino, 0)

        return publish

    monkeypatch.setattr(os, "fsync", fsync)
    monkeypatch.setattr(os, "replace", observed(os.replace))
    monkeypatch.setattr(os, "rename", observed(os.rename))
    return found


async def written(root, local):
    with FolderFileSystem().open(f"{root}/new/object", "wb") as file:
        file.write(b"whole")


async def written_asynchronously(root, local):
    async with await FolderFileSystem().open_async(f"{root}/new/object", "wb") as file:
        await file.write(b"whole")


async def uploaded(root, local):
    FolderFileSystem().put(f"{local}/sub/object", f"{root}/new/object")


async def uploaded_in_a_folder(root, local):
    FolderFileSystem().put(local, f"{root}/new", recursive=True)


async def written_by_a_library(root, local):
    with staging.library_output(root, f"{root}/new/object") as path:
        Path(path).write_text("whole")


async def written_by_a_library_in_a_folder(root, local):
    with staging.library_output(root, f"{root}/new") as path:
        Path(path).mkdir()
        Path(path, "object").write_text("whole")


async def uploaded_into_an_existing_folder(root, local):
    Path(root, "new/other").mkdir(parents=True)
    await uploaded_in_a_folder(root, local)


WAYS = [
    written,
    written_asynchronously,
    uploaded,
    uploaded_in_a_folder,
    uploaded_into_an_existing_folder,
    written_by_a_library,
    written_by_a_library_in_a_folder,
]


@pytest.fixture
def local(tmp_path):
    (tmp_path / "local/sub").mkdir(parents=True)
    (tmp_path / "local/sub/object").write_text("whole")
    return str(tmp_path / "local")


@pytest.mark.parametrize("store", WAYS)
async def test_an_object_is_on_the_disk_before_it_is_published(store, tmp_path, local, survivors):
    await store(FolderStorage(tmp_path / "storage").base_uri, local)
    assert survivors["object"] == len("whole")


@pytest.mark.parametrize("store", WAYS)
async def test_its_name_is_on_the_disk_when_the_write_returns(store, tmp_path, local, monkeypatch):
    root, unsynced = FolderStorage(tmp_path / "storage").base_uri, {}

    def observed(rename):
        def publish(source, target):
            rename(source, target)
            unsynced[Path(target).parent.stat().st_ino] = True

        return publish

    monkeypatch.setattr(os, "fsync", lambda descriptor: unsynced.update({os.fstat(descriptor).st_ino: False}))
    monkeypatch.setattr(os, "replace", observed(os.replace))
    monkeypatch.setattr(os, "rename", observed(os.rename))
    await store(root, local)
    assert unsynced and not any(unsynced.values())


async def test_so_is_its_copy_on_another_disk_inside_the_storage(tmp_path, survivors, monkeypatch):
    root, replace = FolderStorage(tmp_path / "storage").base_uri, os.replace

    def within_one_disk(source, target):
        if staging.INCOMING in source:
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))
        replace(source, target)

    monkeypatch.setattr(os, "replace", within_one_disk)
    await written(root, "")
    assert survivors["object"] == len("whole")


def test_a_writer_whose_close_is_not_awaited_still_publishes(tmp_path):
    target = Path(FolderStorage(tmp_path / "storage").base_uri, "new/object")

    async def write():
        file = await FolderFileSystem().open_async(str(target), "wb")
        await file.write(b"whole")
        file.close()

    asyncio.run(write())
    assert target.read_bytes() == b"whole"
