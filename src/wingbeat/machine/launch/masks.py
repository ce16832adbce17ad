"""Tells zygotes the secrets of a launch's run, beyond its own, so that they mask them in its log."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Awaitable, Callable, Iterable

from wingbeat.machine.launch.handle import Handle
from wingbeat.machine.launch.lifecycle import Event, Lost, Terminate
from wingbeat.machine.pool.connection import ZygoteError, ZygoteRefusal
from wingbeat.machine.protocol import APP_TOKEN
from wingbeat.resources import RunId


class LogMasks:
    """A launch gets the values that its run has when it is forked, and later ones before any task can have them.

    A reusable worker keeps state between its actions, so it masks the values of every run that it may serve.
    A launch whose zygote does not take a value is ended, so that its relaunch gets it."""

    def __init__(self, launches: dict[str, Handle], send: Callable[[Handle, Event], Awaitable[None]]) -> None:
        self._launches = launches
        self._send = send
        self.find: Callable[[RunId], Awaitable[frozenset[bytes]]] | None = None
        """The values of a run so far. Raises OSError."""

    async def at_launch(self, handle: Handle) -> list[str]:
        """For the request to `handle.zygote`, which must follow at once. Raises OSError."""
        spec = handle.spec
        if self.find is None or spec.shared or spec.token.startswith(APP_TOKEN):
            return []
        handle.masked = await self.find(spec.action.run_id)
        return _encoded(handle.masked)

    async def extend_run(self, run: RunId, values: frozenset[bytes]) -> None:
        """Returns when every open log of the run masks `values`."""
        owner = run.org, run.project, run.domain
        handles = [
            handle
            for handle in self._launches.values()
            if (handle.spec.owner == owner if handle.spec.shared else handle.spec.action.run_id == run)
        ]
        await asyncio.gather(*(self._extend(handle, values) for handle in handles))

    async def extend_worker(self, token: str, run: RunId) -> None:
        """Before a reusable worker gets an action of `run`."""
        if self.find is not None and (handle := self._launches.get(token)):
            await self._extend(handle, await self.find(run))

    async def _extend(self, handle: Handle, values: frozenset[bytes]) -> None:
        new = values - handle.masked
        if not new or handle.zygote is None or handle.launch.terminal:
            return
        try:
            response = await handle.zygote.request("mask", token=handle.spec.token, masks=_encoded(new))
        except ZygoteError as error:
            if isinstance(error, ZygoteRefusal) and not handle.spec.shared:
                # An earlier release has started it. It masks its own secrets, and its inputs were fixed before.
                handle.masked |= new
                return
            why = f"its supervisor could not mask the secrets of its run: {error}"
            # Terminating waits for the fork, which may be waiting for these values.
            end = Terminate(why, grace=0) if handle.forked.is_set() else Lost(why)
            await asyncio.shield(self._send(handle, end))
            return
        if response["known"]:
            handle.masked |= new


def _encoded(values: Iterable[bytes]) -> list[str]:
    return [base64.b64encode(value).decode() for value in values]
