from __future__ import annotations

import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from tests.support.databases import migrated

sys.path.insert(0, str(Path(__file__).parent))

from engine_support import Handmade, World

from wingbeat.database import open_database


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    database = await open_database(migrated(tmp_path / "w.db"))
    it = World(database, Handmade())
    await it.controller.start()
    yield it
    await it.controller.stop()
    await database.close()
