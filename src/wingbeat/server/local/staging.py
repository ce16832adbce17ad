"""Tells the sweep of staged uploads which launches have ended."""

from __future__ import annotations

import math
import time
from collections.abc import Mapping

from wingbeat.machine.protocol import Machine, ProcessState
from wingbeat.sdk.owners import Owner, digest
from wingbeat.storage.leftovers import Launches

_ENDED = (ProcessState.EXITED, ProcessState.LOST)


class LaunchObserver:
    """Reads the state of the launches that own staged entries. It never reports a live launch as ended.

    `machines` are keyed by the marker that their launches carry. They must have adopted the launches of an earlier
    server, because a launch that its machine does not list counts as ended.
    """

    def __init__(self, machines: Mapping[str, Machine]) -> None:
        self._machines = {digest(marker): machine for marker, machine in machines.items()}
        self._created_at = time.time()
        self._adopted: list[tuple[float, Machine, str]] | None = None
        """Start time, machine and token. The oldest is last."""

    async def observe(self, owners: set[Owner]) -> Launches:
        return Launches(await self._ended(owners), await self._adopted_since())

    async def _ended(self, owners: set[Owner]) -> dict[Owner, bool]:
        ended = {owner: True for owner in owners if owner.scope in self._machines}
        for scope in {owner.scope for owner in ended}:
            machine = self._machines[scope]
            for token in await machine.tokens():
                owner = Owner(scope, digest(token))
                if owner in ended and (await machine.observe(token)).state not in _ENDED:
                    ended[owner] = False
        return ended

    async def _adopted_since(self) -> float:
        if self._adopted is None:
            adopted = [
                (started.timestamp(), machine, token)
                for machine in self._machines.values()
                for token in await machine.tokens()
                if (started := (await machine.observe(token)).started_at) and started.timestamp() < self._created_at
            ]
            self._adopted = sorted(adopted, key=lambda each: each[0], reverse=True)
        while self._adopted:
            since, machine, token = self._adopted[-1]
            if (await machine.observe(token)).state not in (*_ENDED, ProcessState.UNKNOWN):
                return since
            self._adopted.pop()
        return math.inf
