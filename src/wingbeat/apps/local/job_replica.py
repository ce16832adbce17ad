"""A replica that is a batch job: it is on another host, which may fail, and it has a time limit."""

from __future__ import annotations

import datetime as dt
from typing import Any

import structlog

from wingbeat.apps.backend import ReplicaState
from wingbeat.apps.local import probes
from wingbeat.apps.local.dataplane import Endpoint, NodeAddress
from wingbeat.apps.local.replica import Replica
from wingbeat.machine import ProcessState, ProcessStatus
from wingbeat.machine.protocol import DRAINING_AFTER, EXPIRING_AFTER
from wingbeat.machine.system import host

HEARTBEAT_SECONDS = 1.0
"""Between two connections to its node. The kernel accepts them, so a busy node does not look like a failed one."""
log = structlog.get_logger("wingbeat.apps")


class JobReplica(Replica):
    def __init__(self, prober: probes.NodeProber, *arguments: Any) -> None:
        """The other arguments are those of `Replica`."""
        super().__init__(*arguments)
        self._prober, self._placement = prober, ""

    @property
    def endpoint(self) -> Endpoint:
        return NodeAddress(self.instance.host, self.instance.port)

    def start(self, *, launched: bool = False) -> None:
        # A job that is still pending keeps its place in the queue, but the new server needs its command again.
        super().start(launched=launched and self.instance.ready)

    def _port_is_taken(self) -> bool:
        return False

    async def _observe(self) -> ProcessStatus:
        status = await super()._observe()
        if status.state is not ProcessState.RUNNING:
            return status
        if status.address is not None:
            self.instance.host, self.instance.port = status.address
        self._placement, before = status.reason, (self.expiring, self.withdrawn)
        self.withdrawn |= status.terminating and self.instance.ready
        if self.instance.ready and status.started_at and status.deadline:
            lifetime = (status.deadline - status.started_at).total_seconds()
            left = (status.deadline - dt.datetime.now(dt.UTC)).total_seconds()
            self.expiring |= left <= (1 - EXPIRING_AFTER) * lifetime
            self.withdrawn |= left <= min((1 - DRAINING_AFTER) * lifetime, self.revision.timeouts.request or left)
        if before != (self.expiring, self.withdrawn):
            self._on_change()
        return status

    def _is_news(self, wait_reason: str) -> bool:
        return wait_reason != self.reason

    async def _answers(self, path: str) -> str:
        if not self.instance.host:
            return probes.SILENT
        return await self._prober.answers(self.instance.host, self.instance.port, path)

    def _connections(self) -> int:
        return 0 if self.unreachable else host.connections_to_host(self.instance.host, self.instance.port)

    async def _rest(self) -> None:
        if self.unreachable:
            self._is(ReplicaState.PENDING, f"the replica {self._placement} does not answer")
        else:
            self._is(ReplicaState.ACTIVE, self._placement)
        if not await self._wait(HEARTBEAT_SECONDS):
            was, self.unreachable = self.unreachable, not await probes.accepts(self.instance.port, self.instance.host)
            if self.unreachable and not was:
                self._on_change()
                log.warning("a replica does not answer, and gets no requests", replica=self.name, job=self._placement)
