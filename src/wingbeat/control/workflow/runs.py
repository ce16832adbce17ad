"""Runs and their actions, as the CLI, the SDK and the pages see them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import Any

import msgspec
from flyteidl2.core.execution_pb2 import LogContext
from flyteidl2.dataproxy.dataproxy_service_connect import DataProxyService
from flyteidl2.workflow.run_definition_pb2 import EnrichedAction
from flyteidl2.workflow.run_service_connect import RunService
from flyteidl2.workflow.run_service_pb2 import (
    AbortActionResponse,
    AbortRunResponse,
    CreateRunResponse,
    GetActionDataResponse,
    GetActionDataURIsResponse,
    GetActionDetailsResponse,
    GetActionLogContextResponse,
    GetRunDetailsResponse,
    ListActionsResponse,
    ListRunsResponse,
    SignalEventResponse,
    WatchActionDetailsResponse,
    WatchActionsResponse,
    WatchClusterEventsResponse,
    WatchRunDetailsResponse,
    WatchRunsResponse,
)

from wingbeat.auth import caller, caller_name
from wingbeat.concurrency.pacing import paced
from wingbeat.control.data.images import tell_failed_build
from wingbeat.control.data.specs import Specs
from wingbeat.control.rpc import listing, wire
from wingbeat.control.rpc.admission import admit
from wingbeat.control.rpc.errors import InvalidRequest, Missing, Unsupported
from wingbeat.control.rpc.names import missing_action, missing_run
from wingbeat.control.workflow.callers import record_start
from wingbeat.control.workflow.endings import Aborts, Signals, payload_literal
from wingbeat.control.workflow.feed import Feed, Predicate
from wingbeat.control.workflow.groups import watch_groups
from wingbeat.control.workflow.submit import Submission
from wingbeat.control.workflow.tree import Tree
from wingbeat.control.workflow.watches import Watches
from wingbeat.database import Filter, FilterFunction, Order, RecordNotFound, RecordQuery, Records
from wingbeat.execution.fields import Mode
from wingbeat.resources import (
    ROOT_ACTION,
    ActionId,
    ActionRecord,
    ActionType,
    RunId,
    TaskId,
    normalize_org,
)
from wingbeat.sdk.remote.routes import SERVER_HEADER
from wingbeat.sdk.text import advice

RUN_ORDER = (Order("created_at", True),)
ACTION_ORDER = (Order("created_at", False),)
WATCH_RUNS_SNAPSHOT = 100
WATCH_ACTIONS_PAGE = 1000
WATCH_GROUPS_SECONDS = 5.0


def outputs_uri(record: ActionRecord) -> str:
    """The full path of the outputs.pb of an action that succeeded; empty where there is none."""
    if record.phase not in wire.SUCCESS_PHASES or not record.output_uri:
        return ""
    if record.action_type == ActionType.TRACE or record.output_uri.endswith("/outputs.pb"):
        return record.output_uri
    return f"{record.output_uri.rstrip('/')}/outputs.pb"


class RunApi(RunService):  # type: ignore[misc]
    def __init__(
        self,
        submission: Submission,
        records: Records,
        specs: Specs,
        watches: Watches,
        feed: Feed,
        aborts: Aborts,
        signals: Signals,
        *,
        user: str,
        heartbeat: float,
        data: DataProxyService | None = None,
        calling_task: Callable[[Any], Awaitable[ActionId | None]] | None = None,
    ) -> None:
        self._calling_task = calling_task
        self._data = data
        self._submission = submission
        self._records = records
        self._specs = specs
        self._watches = watches
        self._feed = feed
        self._aborts = aborts
        self._signals = signals
        self._user = user
        self._heartbeat = heartbeat

    # --- changes

    async def create_run(self, request: Any, ctx: Any) -> Any:
        record = await self._submission.create_run(request)
        starter = await self._calling_task(ctx) if self._calling_task else None
        await record_start(self._records, record, starter)
        return CreateRunResponse(run=wire.run(record))

    async def abort_run(self, request: Any, ctx: Any) -> Any:
        await self._aborts.run(wire.run_id(request.run_id), request.reason, caller_name(self._user))
        return AbortRunResponse()

    async def abort_action(self, request: Any, ctx: Any) -> Any:
        await self._aborts.action(wire.action_id(request.action_id), request.reason, caller_name(self._user))
        return AbortActionResponse()

    async def signal_event(self, request: Any, ctx: Any) -> Any:
        await self._signals.signal(
            wire.action_id(request.action_id), payload_literal(request.payload), caller_name(self._user)
        )
        return SignalEventResponse()

    # --- one

    async def get_run_details(self, request: Any, ctx: Any) -> Any:
        record = await self._root(wire.run_id(request.run_id))
        return GetRunDetailsResponse(details=await self._watches.run_details_of(record))

    async def get_action_details(self, request: Any, ctx: Any) -> Any:
        id = wire.action_id(request.action_id)
        try:
            record = await self._records.get(id)
        except RecordNotFound:
            record = await self._condition_named(id)
        ctx.response_headers()[SERVER_HEADER] = "1"
        return GetActionDetailsResponse(details=await self._watches.details_of(record))

    async def get_action_data(self, request: Any, ctx: Any) -> Any:
        if self._data is None:
            raise Unsupported("inputs and outputs are read with DataProxyService.GetActionData")
        data = await self._data.get_action_data(request, ctx)
        return GetActionDataResponse(inputs=data.inputs, outputs=data.outputs if data.HasField("outputs") else None)

    async def get_action_data_u_r_is(self, request: Any, ctx: Any) -> Any:
        record = await self._get(wire.action_id(request.action_id))
        return GetActionDataURIsResponse(inputs_uri=record.input_uri, outputs_uri=outputs_uri(record))

    async def get_action_log_context(self, request: Any, ctx: Any) -> Any:
        id = wire.action_id(request.action_id)
        for attempt in await self._records.attempts(id):
            if attempt.attempt == request.attempt and attempt.logs_available:
                context = LogContext(primary_pod_name=id.object_name)
                return GetActionLogContextResponse(
                    log_context=context,
                    start_time=wire.timestamp(attempt.started_at),
                    end_time=wire.timestamp(attempt.ended_at),
                )
        raise Missing(f"no logs found for attempt {request.attempt} of action {id}")

    # --- lists

    async def list_runs(self, request: Any, ctx: Any) -> Any:
        waiting = request.paused_actions_only
        query = listing.record_selection(request.request, RUN_ORDER, parent="", paused=waiting, **_run_scope(request))
        if request.WhichOneof("scope_by") == "trigger_name":
            fired = Filter("trigger_name", FilterFunction.EQUAL, (request.trigger_name.name,))
            query = msgspec.structs.replace(query, filters=(*query.filters, fired))
        records, token = await self._records.page(query, request.request.token)
        return ListRunsResponse(runs=[wire.run(r) for r in records], token=token)

    async def list_actions(self, request: Any, ctx: Any) -> Any:
        admit(request, Mode.MACHINE)  # The rules for listings are the same in all modes.
        run = wire.run_id(request.run_id)
        message = request.request
        for each in message.filters:
            if each.field == "parent_name":
                each.field = "parent"
        query = listing.record_selection(
            message, ACTION_ORDER, org=run.org, project=run.project, domain=run.domain, run=run.run
        )
        records, token = await self._records.page(query, message.token)
        if not records:
            await self._root(run)  # an empty list would hide a mistyped name
        actions = [wire.action(r, await self._condition_spec(r)) for r in records]
        return ListActionsResponse(actions=actions, token=token)

    async def _condition_spec(self, record: ActionRecord) -> bytes:
        return await self._specs.of(record) if record.action_type == ActionType.CONDITION else b""

    # --- watches

    async def watch_action_details(self, request: Any, ctx: Any) -> AsyncIterator[Any]:
        watcher = await self._calling_task(ctx) if self._calling_task else None
        async with aclosing(self._watches.details(wire.action_id(request.action_id), watcher)) as details:
            waited = False
            async for each in details:
                # A build that is refused at once ends before its client watches, and has no log to explain it.
                if waited or not any(attempt.logs_available for attempt in each.attempts):
                    tell_failed_build(each)
                yield WatchActionDetailsResponse(details=each)
                waited = True

    async def watch_run_details(self, request: Any, ctx: Any) -> AsyncIterator[Any]:
        run = wire.run_id(request.run_id)
        async with aclosing(self._watches.record(run.action(ROOT_ACTION))) as records:
            async for record in records:
                yield WatchRunDetailsResponse(details=await self._watches.run_details_of(record))

    async def watch_runs(self, request: Any, ctx: Any) -> AsyncIterator[Any]:
        """The newest runs, then each that is new or changes. Without end."""
        scope = {**_run_scope(request), "projects": caller().projects}
        with self._feed.everywhere(_in_scope(scope)) as changes:
            for record in await self._records.list(
                RecordQuery(parent="", order_by=RUN_ORDER, limit=WATCH_RUNS_SNAPSHOT, **scope)
            ):
                changes.offer(record)
            yield WatchRunsResponse(runs=[wire.run(r) for r in await changes.take(0)])
            while True:
                yield WatchRunsResponse(runs=[wire.run(r) for r in await changes.take(self._heartbeat)])

    async def watch_actions(self, request: Any, ctx: Any) -> AsyncIterator[Any]:
        """All actions of a run that match, with their ancestors, then what changes. Without end."""
        run = wire.run_id(request.run_id)
        tree = Tree(request.filter)
        await self._root(run)
        with self._feed.of_run(run) as changes:
            query = RecordQuery(
                org=run.org,
                project=run.project,
                domain=run.domain,
                run=run.run,
                order_by=ACTION_ORDER,
                limit=WATCH_ACTIONS_PAGE,
            )
            token, listed = "", False
            while True:
                wait = self._heartbeat if listed else 0.0
                if not listed:
                    found, token = await self._records.page(query, token)
                    listed = not token
                    for record in found:
                        changes.offer(record)
                nodes = tree.update(await changes.take(wait, 2 * WATCH_ACTIONS_PAGE))
                for start in range(0, max(len(nodes), 1), WATCH_ACTIONS_PAGE):
                    page = nodes[start : start + WATCH_ACTIONS_PAGE]
                    enriched = [
                        EnrichedAction(
                            action=wire.action(node.record, await self._condition_spec(node.record)),
                            meets_filter=shown,
                            children_phase_counts=node.counts,
                        )
                        async for node, shown in paced(page)
                    ]
                    yield WatchActionsResponse(enriched_actions=enriched)

    def watch_groups(self, request: Any, ctx: Any) -> AsyncIterator[Any]:
        return watch_groups(self._records, request, min(self._heartbeat, WATCH_GROUPS_SECONDS))

    async def watch_cluster_events(self, request: Any, ctx: Any) -> AsyncIterator[Any]:
        """What happened to one attempt, in words; ends with the attempt."""
        id = wire.action_id(request.id)
        sent = 0
        async with aclosing(self._watches.record(id)) as records:
            async for record in records:
                attempt = next((a for a in await self._records.attempts(id) if a.attempt == request.attempt), None)
                reasons = attempt.reasons if attempt else []
                events = [wire.cluster_event(r.message, r.occurred_at, r.warning) for r in reasons]
                yield WatchClusterEventsResponse(cluster_events=events[sent:])
                sent = len(events)
                if (attempt is not None and attempt.ended_at is not None) or record.attempts > request.attempt:
                    return

    # --- parts

    async def _get(self, id: ActionId) -> ActionRecord:
        try:
            return await self._records.get(id)
        except RecordNotFound:
            raise missing_action(id) from None

    async def _condition_named(self, id: ActionId) -> ActionRecord:
        """For `flyte signal condition RUN NAME`. Those that have ended count too: a repeated signal must not answer
        the next condition of that name."""
        filters = (
            Filter("action_type", FilterFunction.EQUAL, (int(ActionType.CONDITION),)),
            Filter("function_name", FilterFunction.EQUAL, (id.action,)),
        )
        query = RecordQuery(org=id.org, project=id.project, domain=id.domain, run=id.run, filters=filters, limit=2)
        found = await self._records.list(query)
        if len(found) > 1:
            raise InvalidRequest(
                f"run {id.run!r} has several conditions named {id.action!r}. Name one by its action; "
                f"{advice.LIST_ACTIONS(id, run=id.run)}"
            )
        if not found:
            raise missing_action(id)
        return found[0]

    async def _root(self, run: RunId) -> ActionRecord:
        try:
            return await self._records.get(run.action(ROOT_ACTION))
        except RecordNotFound:
            raise missing_run(run) from None


def _run_scope(request: Any) -> dict[str, Any]:
    """The scope of a request for runs, as parts of a RecordQuery."""
    fields = request.DESCRIPTOR.oneofs_by_name
    kind = request.WhichOneof("scope_by" if "scope_by" in fields else "target")
    if kind == "project_id":
        id = request.project_id
        return {"org": normalize_org(id.organization), "project": id.name, "domain": id.domain}
    if kind in ("task_id", "task_name"):
        id = getattr(request, kind)
        org = normalize_org(id.org)
        # A run and its task may be in different projects.
        return {"org": org, "task": TaskId(org, id.project, id.domain, id.name, getattr(id, "version", ""))}
    if kind == "trigger_name":
        id = request.trigger_name
        return {
            "org": normalize_org(id.org),
            "project": id.project,
            "domain": id.domain,
            "task": TaskId("", "", "", id.task_name, "") if id.task_name else None,
        }
    if kind == "cluster_id":
        raise InvalidRequest("this server has no clusters to watch; watch the runs of a project instead")
    return {"org": normalize_org(request.org)}


def _in_scope(scope: dict[str, Any]) -> Predicate:
    task: TaskId | None = scope.get("task")

    def wants(record: ActionRecord) -> bool:
        if scope["projects"] is not None and record.id.project not in scope["projects"]:
            return False
        if record.parent or any(
            scope.get(p) not in (None, "", getattr(record.id, p)) for p in ("org", "project", "domain")
        ):
            return False
        if task is None:
            return True
        parts = ("org", "project", "domain", "name", "version")
        return record.task is not None and all(getattr(task, p) in ("", getattr(record.task, p)) for p in parts)

    return wants
