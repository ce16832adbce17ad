"""Processes that are started before they are needed."""

from __future__ import annotations

import asyncio
import contextlib
from asyncio.subprocess import Process
from collections.abc import Awaitable, Callable

from wingbeat.machine.system.host import machine_is_busy

SPARES = 7
"""A recovery compares its bundle with that of each run whose results it may reuse: under observation the last five,
and those from which they have reused results."""
DELAY_SECONDS = 0.5
"""Until a worker is replaced, so that its start does not compete with the run that has just needed one."""
BUSY_SECONDS = 5.0
"""How much longer that may be while the machine has no idle core."""
_POLL_SECONDS = 0.1
KEPT_SECONDS = 600.0
START_SECONDS = 5.0
"""A loop that closes during a start also cancels asyncio's connection of the pipes, and then waits for them forever."""


class SpareWorkers:
    """Starting Python takes far longer than comparing small bundles, and one edit is usually followed by another.

    Each worker that is taken is replaced, up to SPARES, and a replacement that nobody takes is ended. A worker is
    handed out once, and has had no input until then. It exits by itself if the server dies."""

    def __init__(self, start: Callable[[], Awaitable[Process]]) -> None:
        self._start = start
        self._keepers: set[asyncio.Task[None]] = set()
        self._ready: dict[Process, asyncio.Task[None]] = {}

    async def take(self) -> Process:
        """The caller must end the process. Raises OSError."""
        spare = next((process for process in self._ready if process.returncode is None), None)
        if spare:
            keeper = self._ready.pop(spare)
            keeper.cancel()
            self._keepers.discard(keeper)
        if len(self._keepers) < SPARES:
            keeper = asyncio.create_task(self._keep_one())
            self._keepers.add(keeper)
            keeper.add_done_callback(self._keepers.discard)
        return spare or await self._start()

    async def _keep_one(self) -> None:
        await asyncio.sleep(DELAY_SECONDS)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(BUSY_SECONDS):
                while machine_is_busy():  # noqa: ASYNC110 - The kernel has no event for it.
                    await asyncio.sleep(_POLL_SECONDS)
        try:
            async with asyncio.timeout(START_SECONDS):
                process = await self._start()
        except OSError:  # `take` tries again, and reports it.
            return
        keeper = asyncio.current_task()
        assert keeper
        self._ready[process] = keeper
        try:
            await asyncio.sleep(KEPT_SECONDS)
        finally:
            if self._ready.pop(process, None):
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                await process.communicate()
