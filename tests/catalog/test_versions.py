"""The versions of data at a path of the user's choice: in a folder, in a bucket and elsewhere on the host."""

# ruff: noqa: F811
import asyncio
import os
import uuid
from pathlib import Path

import pytest
from tests.storage.conftest import bucket, bucket_storage, s3, scheme  # noqa: F401

from wingbeat.catalog.versions import UNKNOWN, FileVersions, is_fixed

from .test_inventory import folder, storage  # noqa: F401


async def version(versions, uri, project="p"):
    return await versions.of(project, [str(uri)], moment=uuid.uuid4().hex)


@pytest.fixture
def versions(folder, tmp_path):
    """The tasks of the project `p` see the folder `shared`."""
    shared = (tmp_path / "shared").resolve()
    shared.mkdir()
    return FileVersions(folder, lambda project, path: project == "p" and Path(path).resolve().is_relative_to(shared))


async def test_a_write_to_any_partition_is_noticed_but_not_one_beside_the_folder(storage):
    table, versions = storage.join("raw/table"), FileVersions(storage)
    parts = [f"{table}/day={day:03}/part" for day in range(100)]
    await asyncio.gather(*(storage.put(each, b"1") for each in parts))
    before = {uri: await version(versions, uri) for uri in (table, f"{table}/", parts[-1])}
    await storage.put(storage.join("raw/table-2/part"), b"1")
    assert {uri: await version(versions, uri) for uri in before} == before
    await storage.put(parts[-1], b"2")
    for uri in before:
        assert await version(versions, uri) not in (before[uri], UNKNOWN)


def replace_with_older(path):
    older = path.with_name("older")
    older.write_text("2")
    os.utime(older, (0, 0))
    older.replace(path)


CHANGES = {
    "removed": os.remove,
    "written": lambda path: os.truncate(path, 0),
    "added": lambda path: path.with_name("more").write_text("1"),
    "replaced by an older file of the same size": replace_with_older,
}


@pytest.mark.parametrize("where", ["s/raw/table", "shared/table"])
@pytest.mark.parametrize("change", CHANGES)
async def test_a_change_deep_in_a_folder_of_this_host_is_noticed(versions, tmp_path, where, change):
    table = tmp_path / where
    (table / "late").mkdir(parents=True)
    for name in (*map(str, range(100)), "late/part"):
        (table / name).write_text("1")
    before = await version(versions, table)
    assert await version(versions, table) == before
    CHANGES[change](table / "late/part")
    assert await version(versions, table) not in (before, UNKNOWN)


async def test_a_link_is_followed_only_to_what_the_task_can_see(versions, tmp_path):
    table, shared, private = tmp_path / "shared/table", tmp_path / "shared/rows", tmp_path / "private"
    table.mkdir()
    for target in (shared, private):
        target.write_text("1")
    (table / "inside").symlink_to(shared)
    before = await version(versions, table)
    shared.write_text("22")
    assert await version(versions, table) not in (before, UNKNOWN)
    assert await version(versions, table, "other") == UNKNOWN
    (table / "outside").symlink_to(private)
    assert await version(versions, table) == UNKNOWN


async def test_one_location_that_cannot_be_checked_makes_the_version_unknown(versions, tmp_path):
    assert await versions.of("p", [], "now") == ""
    assert await versions.of("p", [str(tmp_path / "shared"), "s3://elsewhere/table"], "now") == UNKNOWN


@pytest.mark.parametrize(
    ("parent", "fixed"),
    [
        ("raw/shop/production/first/a0/1", False),
        ("custom/deep/shop/production/first/5x1kq0c7w2m9e4r8t6y3u1i0o/12", False),
        ("s3://other/shop/production/first/a0/1", False),
        ("raw/apps/org/shop/production/greeter", False),
        ("customers", True),
        ("raw/shop/production/customers", True),
        ("raw/shop/production/first/a0/1/customers", True),
        ("s3://other", True),
        ("s3://other/lake/events/2026/05/01", True),
    ],
)
async def test_a_name_of_32_hexadecimal_digits_is_the_sdks_only_directly_in_raw_data(folder, parent, fixed):
    path = f"{parent}/{uuid.uuid4().hex}/latest.csv"
    assert is_fixed(folder, path if "://" in path else folder.join(path)) is fixed
