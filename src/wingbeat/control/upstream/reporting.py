"""Events for a control plane elsewhere: Flyte's own, which an engine of ours reports to as Flyte's executor does."""

from __future__ import annotations

import datetime as dt
import logging
from collections.abc import Callable, Sequence
from typing import Any

from connectrpc.code import Code
from connectrpc.errors import ConnectError
from flyteidl2.core.execution_pb2 import LogContext
from flyteidl2.task.common_pb2 import OutputReferences
from flyteidl2.workflow.events_proxy_service_connect import EventsProxyServiceClient
from flyteidl2.workflow.events_proxy_service_pb2 import RecordRequest
from flyteidl2.workflow.run_definition_pb2 import ActionEvent as WireEvent

from wingbeat.control.rpc import wire
from wingbeat.control.upstream.batching import Batcher
from wingbeat.resources import ActionEvent, ActionId, ActionPhase, ActionRecord
from wingbeat.stores import Unavailable

log = logging.getLogger(__name__)

TIMEOUT_MS = 30_000


def wire_event(event: ActionEvent, *, cluster: str, reported_at: dt.datetime) -> Any:
    result = WireEvent(
        id=wire.action_identifier(event.id),
        attempt=event.attempt,
        phase=int(event.phase),
        version=event.version,
        updated_time=wire.timestamp(event.occurred_at),
        reported_time=wire.timestamp(reported_at),
        cluster=cluster,
        cache_status=int(event.cache_status),
        cluster_events=[wire.cluster_event(r.message, r.occurred_at, r.warning) for r in event.reasons],
    )
    if event.phase is ActionPhase.RUNNING:
        result.start_time.CopyFrom(wire.timestamp(event.occurred_at))
    if event.phase.terminal:
        result.end_time.CopyFrom(wire.timestamp(event.occurred_at))
    if event.error is not None:
        result.error_info.CopyFrom(wire.error_info(event.error))
    if event.output_uri:
        outputs = OutputReferences(output_uri=event.output_uri + "/outputs.pb", report_uri=event.report_uri)
        result.outputs.CopyFrom(outputs)
    return result


class EventsReceiver:
    """Records are made by the control plane itself: only events go there."""

    def __init__(
        self,
        address: str,
        *,
        cluster: str = "",
        log_context: Callable[[ActionId, int], LogContext | None] = lambda id, attempt: None,
        log_info: Callable[[ActionEvent], list[Any]] = lambda event: [],
        delivered: Callable[[ActionEvent], None] = lambda event: None,
    ) -> None:
        self._client = EventsProxyServiceClient(address)
        self._batcher = Batcher(self._record)
        self._address = address
        self._cluster = cluster
        self.log_context = log_context
        """The pods of an attempt, from which the control plane reads its log."""
        self.log_info = log_info
        """The links beside its attempt."""
        self.delivered = delivered

    async def close(self) -> None:
        await self._batcher.close()
        await self._client.close()

    async def _record(self, events: list[Any]) -> None:
        await self._client.record(RecordRequest(events=events), timeout_ms=TIMEOUT_MS)

    async def created(
        self, record: ActionRecord, spec: bytes, others: Sequence[ActionRecord], *, anew: bool = False
    ) -> None:
        pass

    async def known(self, id: ActionId) -> bool:
        return False

    def _wired(self, event: ActionEvent, now: dt.datetime) -> Any:
        told = wire_event(event, cluster=self._cluster, reported_at=now)
        told.log_info.extend(self.log_info(event))
        if event.logs_available and (context := self.log_context(event.id, event.attempt)) is not None:
            told.log_context.CopyFrom(context)
        return told

    async def take(self, events: Sequence[ActionEvent], wait_reason: str | None) -> bool:
        now = dt.datetime.now(dt.UTC)
        try:
            await self._batcher.send([self._wired(event, now) for event in events])
        except ConnectError as error:
            if error.code is Code.INVALID_ARGUMENT:
                # It will not be taken tomorrow either, and must not hold up what follows.
                log.error("%s rejected events of %s: %s", self._address, events[0].id, error.message)
                return True
            raise Unavailable(f"events cannot be reported to {self._address}: {error.message}") from error
        for event in events:
            self.delivered(event)
        return True

    async def waits(self, id: ActionId, reason: str) -> None:
        pass
