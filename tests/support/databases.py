"""Databases that already have the newest schema, for tests that are not about migrations."""

import asyncio
import functools
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from wingbeat.database import open_database


def migrate(location):
    async def open_and_close():
        await (await open_database(location)).close()

    with ThreadPoolExecutor(1) as thread:  # The caller may be in an event loop.
        thread.submit(asyncio.run, open_and_close()).result()


@functools.cache
def _template():
    with tempfile.TemporaryDirectory() as folder:
        migrate(path := Path(folder, "template.db"))
        return path.read_bytes()


def migrated(location):
    """Returns `location`. If that is an SQLite file which does not exist, it becomes a copy of a migrated database."""
    if "://" not in str(location) and not (path := Path(location)).exists():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(_template())
    return location
