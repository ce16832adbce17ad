"""A replica that is a batch job: it is on another host, which may fail, and it has a time limit."""

from __future__ import annotations

import datetime as dt
import math
from typing import Any

from wingbeat.apps.local import probes
from wingbeat.apps.local.dataplane import Endpoint, NodeAddress
from wingbeat.apps.local.replica import FROZEN, Replica
from wingbeat.machine import ProcessState, ProcessStatus
from wingbeat.machine.protocol import DRAINING_AFTER, EXPIRING_AFTER
from wingbeat.machine.system import host

NO_ANSWER = "does not answer"
"""Its node has failed, or its whole job is suspended."""


class JobReplica(Replica):
    def __init__(self, prober: probes.NodeProber, *arguments: Any) -> None:
        """The other arguments are those of `Replica`."""
        super().__init__(*arguments)
        self._prober = prober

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
        return host.connections_to_host(self.instance.host, self.instance.port)

    async def _responds(self, seconds: float) -> str:
        if problem := await self._answers(""):  # The gateway accepts connections whether or not the app does.
            return problem
        address, tls = (self.instance.host, self.instance.port), self._prober.for_requests
        return await probes.responds(*address, tls, h2c=self.revision.h2c, replaces=self.replaces, seconds=seconds)

    async def _freeze(self, status: ProcessStatus) -> str:
        runs = await probes.gateway_runs(self.instance.host, self.instance.port)
        if runs is False and not self._health.freeze:  # An overloaded node gets a second chance.
            runs = await probes.gateway_runs(self.instance.host, self.instance.port)
        if not runs:
            return NO_ANSWER
        return FROZEN if status.frozen else ""

    def _frozen_seconds(self) -> float:
        """A suspended job may be resumed sooner than its successor starts."""
        return math.inf if self._health.freeze == NO_ANSWER and not self.leaving else super()._frozen_seconds()
