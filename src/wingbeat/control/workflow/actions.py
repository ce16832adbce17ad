"""The service that running parents talk to, and the older pair of services with the same meaning."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any

import msgspec
from flyteidl2.actions.actions_service_connect import ActionsService
from flyteidl2.actions.actions_service_pb2 import (
    AbortResponse,
    Action,
    EnqueueResponse,
    SignalResponse,
    UpdateResponse,
    WatchForUpdatesResponse,
)
from flyteidl2.workflow.queue_service_connect import QueueService
from flyteidl2.workflow.queue_service_pb2 import (
    AbortQueuedActionResponse,
    AbortQueuedRunResponse,
    EnqueueActionResponse,
)
from flyteidl2.workflow.state_service_connect import StateService
from flyteidl2.workflow.state_service_pb2 import ControlMessage, PutResponse, WatchResponse

from wingbeat.auth import caller_name
from wingbeat.control.masking.runs import RunMasks
from wingbeat.control.recovery.trace_reuse import request_in
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.control.workflow.differences import record_difference, report_in
from wingbeat.control.workflow.endings import CANCELLED, Aborts, Signals
from wingbeat.control.workflow.enqueue import Enqueuer
from wingbeat.control.workflow.prompts import Prompts
from wingbeat.control.workflow.watches import Watches
from wingbeat.database import Database, Records
from wingbeat.execution.fields import carry_over


def _subject(identity: Any) -> str:
    """Who an EnrichedIdentity is; empty when it says nothing."""
    kind = identity.WhichOneof("principal")
    return str(getattr(identity, kind).id.subject) if kind else ""


class ActionsApi(ActionsService):  # type: ignore[misc]
    def __init__(
        self, enqueuer: Enqueuer, watches: Watches, aborts: Aborts, signals: Signals, records: Records, user: str
    ) -> None:
        self._enqueuer = enqueuer
        self._watches = watches
        self._aborts = aborts
        self._signals = signals
        self._records = records
        self._user = user

    async def enqueue(self, request: Any, ctx: Any) -> Any:
        carry_over(request, request.action)
        await self._enqueuer.enqueue(request.action)
        return EnqueueResponse()

    async def watch_for_updates(self, request: Any, ctx: Any) -> AsyncIterator[Any]:
        if request.WhichOneof("filter") is None:
            raise InvalidRequest("the request must specify a parent action")
        async with aclosing(self._watches.children(wire.action_id(request.parent_action_id))) as messages:
            async for message in messages:
                if isinstance(message, ControlMessage):
                    yield WatchForUpdatesResponse(control_message=message)
                else:
                    yield WatchForUpdatesResponse(action_update=message)

    async def update(self, request: Any, ctx: Any) -> Any:
        """Executors of other kinds report here. Ours writes the store, so what is known is only confirmed."""
        await self._records.get(wire.action_id(request.action_id))
        return UpdateResponse()

    async def abort(self, request: Any, ctx: Any) -> Any:
        by = caller_name(_subject(request.aborted_by) or self._user)
        await self._aborts.action(wire.action_id(request.action_id), request.reason or CANCELLED, by)
        return AbortResponse()

    async def signal(self, request: Any, ctx: Any) -> Any:
        by = caller_name(_subject(request.signalled_by) or self._user)
        await self._signals.signal(wire.action_id(request.action_id), request.value, by)
        return SignalResponse()


class QueueApi(QueueService):  # type: ignore[misc]
    def __init__(self, enqueuer: Enqueuer, aborts: Aborts, user: str) -> None:
        self._enqueuer = enqueuer
        self._aborts = aborts
        self._user = user

    async def enqueue_action(self, request: Any, ctx: Any) -> Any:
        action = Action(
            action_id=request.action_id,
            parent_action_name=request.parent_action_name,
            input_uri=request.input_uri,
            run_output_base=request.run_output_base,
            group=request.group,
            subject=request.subject,
        )
        kind = request.WhichOneof("spec")
        if kind is not None:
            getattr(action, kind).CopyFrom(getattr(request, kind))
        carry_over(request, action)
        await self._enqueuer.enqueue(action)
        return EnqueueActionResponse()

    async def abort_queued_run(self, request: Any, ctx: Any) -> Any:
        await self._aborts.run(wire.run_id(request.run_id), request.reason, caller_name(self._user))
        return AbortQueuedRunResponse()

    async def abort_queued_action(self, request: Any, ctx: Any) -> Any:
        await self._aborts.action(
            wire.action_id(request.action_id), request.reason or CANCELLED, caller_name(self._user)
        )
        return AbortQueuedActionResponse()


class StateApi(StateService):  # type: ignore[misc]
    """The watch. No SDK writes states; the only ones that are accepted come from a task's hooks."""

    def __init__(
        self,
        watches: Watches,
        db: Database | None = None,
        enqueuer: Enqueuer | None = None,
        masks: RunMasks | None = None,
        prompts: Prompts | None = None,
    ) -> None:
        self._prompts = prompts
        self._masks = masks
        self._enqueuer = enqueuer
        self._watches = watches
        self._db = db

    async def put(self, request: Any, ctx: Any) -> Any:
        if self._enqueuer is not None and (reuse := request_in(request.state)) is not None:
            reply = await self._enqueuer.reuse_trace(wire.action_id(request.action_id), reuse)
            return PutResponse(action_id=request.action_id, status={"message": msgspec.json.encode(reply).decode()})
        if self._prompts and (text := await self._prompts.take_state(wire.action_id(request.action_id), request.state)):
            return PutResponse(action_id=request.action_id, status={"message": text})
        if self._db is None or (report := report_in(request.state)) is None:
            return await super().put(request, ctx)
        id = wire.action_id(request.action_id)
        if self._masks is not None:
            report = msgspec.structs.replace(report, message=(await self._masks.of(id.run_id)).text(report.message))
        await record_difference(self._db, id, report)
        return PutResponse(action_id=request.action_id)

    async def watch(self, request: Any, ctx: Any) -> AsyncIterator[Any]:
        if request.WhichOneof("filter") is None:
            raise InvalidRequest("the request must specify a parent action")
        async with aclosing(self._watches.children(wire.action_id(request.parent_action_id))) as messages:
            async for message in messages:
                if isinstance(message, ControlMessage):
                    yield WatchResponse(control_message=message)
                else:
                    yield WatchResponse(action_update=message)
