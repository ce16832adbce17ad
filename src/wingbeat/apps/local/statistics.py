"""The cold starts, restarts and memory of replicas that are processes or batch jobs."""

from __future__ import annotations

import datetime as dt
import time
from collections.abc import Collection
from typing import Protocol, runtime_checkable

from wingbeat.apps.backend import AppId
from wingbeat.apps.local.endings import TAIL_HEADING
from wingbeat.apps.local.launcher import token_of
from wingbeat.apps.local.replica import Replica
from wingbeat.apps.recorder import Memory, Recorder
from wingbeat.apps.statistics import Restart


@runtime_checkable
class MeasuresMemory(Protocol):
    """Optional for a `Machine`."""

    async def memory_in_use(self, tokens: Collection[str]) -> dict[str, int]:
        """Bytes, for those of these launches that run here."""


class ReplicaStatistics:
    """Records a replica's start and its end once each, however often it changes. An adopted one has started before."""

    def __init__(self, recorder: Recorder, machines: Collection[object]) -> None:
        self._recorder = recorder
        self._machines = [machine for machine in machines if isinstance(machine, MeasuresMemory)]
        self._live: dict[tuple[AppId, int], dict[Replica, bool]] = {}
        """By revision: each replica, and whether it has been ready."""
        recorder.memory_probes.append(self._memory)

    def add(self, replica: Replica) -> None:
        self._live.setdefault((replica.revision.app, replica.revision.number), {})[replica] = replica.instance.ready

    def changed(self, replica: Replica) -> None:
        key = replica.revision.app, replica.revision.number
        replicas = self._live.get(key, {})
        if replica not in replicas:
            return
        if replica.instance.ready and not replicas[replica]:
            if not any(ready and not each.leaving for each, ready in replicas.items()):
                self._recorder.cold_start(*key, now := time.time(), now - replica.instance.born)
            replicas[replica] = True
        if replica.ended.is_set():
            del replicas[replica]
            if not replicas:
                del self._live[key]
            if ending := replica.ending:
                at, message = dt.datetime.now(dt.UTC), ending.message.partition(TAIL_HEADING)[0]
                self._recorder.restart(*key, Restart(at=at, replica=replica.name, cause=ending.reason, message=message))

    async def _memory(self) -> Memory:
        owners = {token_of(replica.name): key for key, replicas in self._live.items() for replica in replicas}
        largest: dict[tuple[AppId, int], int] = {}
        for machine in self._machines if owners else ():
            for token, size in (await machine.memory_in_use(owners)).items():
                largest[owners[token]] = max(size, largest.get(owners[token], 0))
        return largest
