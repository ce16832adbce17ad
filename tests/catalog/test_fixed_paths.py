"""Inputs at a path of the user's choice, in a folder, in a bucket and elsewhere on the host."""

import asyncio
import datetime as dt
import os

import pytest
from tests.storage.conftest import bucket, bucket_storage, s3, scheme  # noqa: F401

from wingbeat.catalog.fixed_paths import rewritten

from .test_inventory import folder, storage  # noqa: F401


async def a_moment():
    """Later than every write so far, and earlier than the next, also where times have whole seconds."""
    await asyncio.sleep(0.05)
    now = dt.datetime.now(dt.UTC)
    await asyncio.sleep(1.05)
    return now


async def test_a_write_to_any_partition_is_noticed(storage):  # noqa: F811
    table, neighbour = storage.join("raw/table"), storage.join("raw/table-2/part")
    parts = [f"{table}/day={day:03}/part" for day in range(100)]
    await asyncio.gather(*(storage.put(each, b"1") for each in parts))
    since = await a_moment()
    await storage.put(neighbour, b"1")
    assert await rewritten(storage, [table, parts[-1], f"{table}/missing"], since) == ""
    await storage.put(parts[-1], b"2")
    for uri in (table, f"{table}/", parts[-1]):
        assert await rewritten(storage, [uri], since) == parts[-1]


@pytest.mark.parametrize("where", ["s/raw/table", "elsewhere"])
@pytest.mark.parametrize("change", [os.remove, lambda path: os.truncate(path, 0)], ids=["removed", "written"])
async def test_a_change_deep_in_a_folder_of_this_host_is_noticed(folder, tmp_path, where, change):  # noqa: F811
    table, since = tmp_path / where, dt.datetime.now(dt.UTC) - dt.timedelta(hours=1)
    (table / "late").mkdir(parents=True)
    for name in (*map(str, range(100)), "late/part"):
        (table / name).write_text("1")
    for path in (table, *table.rglob("*")):
        os.utime(path, (0, 0))
    assert await rewritten(folder, [str(table)], since) == ""
    change(table / "late/part")
    assert str(table) in await rewritten(folder, [str(table)], since)
