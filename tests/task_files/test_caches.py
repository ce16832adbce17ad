"""The limit on a project's download caches."""

import os
import time

import pytest

from wingbeat.server.local.caches import Caches

MIB = 1 << 20
FILES = {  # by days since their last use
    "a/huggingface/models--old/blobs/1": 30,
    "a/pip/http/1": 20,
    "_builds/a/archive/1": 10,
    "a/huggingface/models--new/blobs/1": 1,
    "a/huggingface/models--new/blobs/2": 40,
    "b/huggingface/models--old/blobs/1": 50,
}


@pytest.fixture
def caches(tmp_path):
    for name, days in FILES.items():
        (path := tmp_path / "caches" / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(os.urandom(MIB))
        os.utime(path, (time.time() - days * 86400, 0))
    return Caches(tmp_path)


@pytest.mark.parametrize(("limit", "busy", "removed"), [(5, "", 0), (4, "", 1), (2, "", 3), (1, "b", 5), (1, "a", 3)])
async def test_whole_entries_go_in_the_order_of_their_last_use(caches, limit, busy, removed):
    assert [caches.size(project) // MIB for project in ("a", "b", "c")] == [5, 1, 0]
    await caches.trim(limit * MIB + MIB // 2, lambda: set(busy))
    assert [name for name in FILES if not (caches.root / name).exists()] == list(FILES)[:removed]


async def test_a_link_in_a_cache_does_not_lead_the_removal_elsewhere(caches, tmp_path):
    (caches.root / "b/huggingface").rename(tmp_path / "elsewhere")
    (caches.root / "b/huggingface").symlink_to(tmp_path / "elsewhere")
    await caches.trim(-1, set)
    assert (tmp_path / "elsewhere/models--old/blobs/1").exists() and not [*(caches.root / "b").iterdir()]
