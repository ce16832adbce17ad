"""Notices that stored data in a task's inputs has lost files since it was written."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

from wingbeat.catalog.inventory import Inventories, Inventory, Writer
from wingbeat.storage import OutsideStorage, StorageUnavailable

WAIT_SECONDS = 2.0
"""A request waits no longer for a check."""


class InputCheck:
    """Checks the inputs of a run, or of the children of one launch. It reads each inventory and each path once."""

    def __init__(self, inventories: Inventories, *, new_run: bool = False) -> None:
        self._new_run = new_run
        self._inventories = inventories
        self._recorded: dict[Writer, Inventory] = {}
        self._checked: set[str] = set()

    async def warnings(self, task: str, uri: str, inputs: Any) -> list[str]:
        """`uri` is where `inputs` are stored. There is no warning if the storage is slow or unavailable."""
        with contextlib.suppress(TimeoutError, StorageUnavailable, OutsideStorage):
            async with asyncio.timeout(WAIT_SECONDS):
                if problem := await self._inventories.difference(await self._expected(uri, inputs)):
                    return [
                        f"an input of `{task}` is incomplete: {problem}. Upload it, or run the task that made it, again"
                    ]
        return []

    async def _expected(self, uri: str, inputs: Any) -> Inventory:
        expected = await self._inventories.of_uploads(uri, inputs) if self._new_run else {}
        for path, writer in self._inventories.writers(uri, inputs).items():
            if path not in self._checked:
                self._checked.add(path)
                if writer not in self._recorded:
                    self._recorded[writer] = await self._inventories.of_writer(uri, writer)
                if files := self._recorded[writer].get(path):
                    expected[path] = files
        return expected
