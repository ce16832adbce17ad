"""Recovery: a run that takes over what succeeded in an earlier one (`flyte rerun RUN --recover`).

The SDK names the children of an action by what they are (task, code, inputs, place among its siblings), so the same
work has the same name in every run. A child whose namesake succeeded is recorded as RECOVERED with the outputs of that
one, and never runs, unless its code has changed (see `staleness`) or its data is incomplete (see `catalog.inventory`).
The root action always runs: it is what decides which children there are.

Where to look is an annotation of each parent, the name of the run in which its namesake ran itself. That need not be
the run that is recovered: what this one had taken over has its children in the run before.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from functools import partial
from typing import Any

import msgspec
import structlog
from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.task.run_pb2 import RunSpec
from flyteidl2.task.task_definition_pb2 import TaskSpec, TraceSpec

from wingbeat.catalog.inventory import Checked, DataLost, Inventories, expects_inventory
from wingbeat.catalog.operations import Operations
from wingbeat.control.data.specs import Specs
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.errors import CLIENT, InvalidRequest
from wingbeat.control.rpc.names import missing_run
from wingbeat.control.workflow.staleness import Staleness, origin_of
from wingbeat.database import Database, RecordNotFound, Records
from wingbeat.resources import (
    ROOT_ACTION,
    ActionEvent,
    ActionId,
    ActionPhase,
    ActionRecord,
    ActionType,
    Reason,
    RunId,
    TaskAction,
)
from wingbeat.resources.taskaction import ANNOTATION_RECOVER_FROM
from wingbeat.storage import OutsideStorage, Storage
from wingbeat.storage.protocol import EntryUnusable

log = structlog.get_logger("wingbeat.control")

REMEMBERED_RUNS = 256
CHECKS_AT_ONCE = 32
"""Looks into the storage at the same time, when the traces of an action are taken over."""


class Taken(msgspec.Struct):
    """What became of a namesake: `event` ends the record of an action that need not run; without one it runs, and
    `source` is the run where its own children are looked for (empty: nowhere)."""

    event: ActionEvent | None = None
    source: str = ""
    stale: str = ""
    """Why it runs although its namesake succeeded."""


class Recovery:
    def __init__(
        self, records: Records, storage: Storage, db: Database | None = None, inventories: Inventories | None = None
    ) -> None:
        self.inventories = inventories or Inventories(storage)
        self._checks: Operations[Checked | None] = Operations()
        self._db = db
        self._specs = Specs(records)
        self._reported: OrderedDict[tuple[RunId, str], None] = OrderedDict()
        self._staleness = Staleness(db, records, storage)
        self._records = records
        self._forced_by_run: OrderedDict[RunId, frozenset[str]] = OrderedDict()

    async def source(self, run_spec: Any, run: RunId) -> str:
        """The name of the run that the new `run` recovers; empty when it recovers none. Raises InvalidRequest, and
        Missing when there is no such run."""
        if run_spec.relation.relation_type != RelationType.RELATION_TYPE_RECOVER:
            if run_spec.recover.force_rerun_actions:
                raise InvalidRequest(f"the request lists actions to rerun, but no run to recover; {CLIENT}")
            return ""
        related = run_spec.relation.related_to
        if not related.name:
            raise InvalidRequest(f"the recovery request does not specify a run; {CLIENT}")
        source = RunId(run.org, related.project or run.project, related.domain or run.domain, related.name)
        if (source.project, source.domain) != (run.project, run.domain):
            raise InvalidRequest(
                f"the run {source.run!r} of {source.project}/{source.domain} cannot be recovered in "
                f"{run.project}/{run.domain}; recover it where it ran: flyte rerun --project {source.project} --domain "
                f"{source.domain} {source.run} --recover"
            )
        try:
            record = await self._records.get(source.action(ROOT_ACTION))
        except RecordNotFound:
            raise missing_run(source) from None
        return _ran_in(record)

    async def take(self, parent: TaskAction, record: ActionRecord) -> Taken:
        """Whether `record`, of a child that `parent` asks for, can have the end of its namesake."""
        where = parent.metadata.annotations.get(ANNOTATION_RECOVER_FROM, "")
        if not where:
            return Taken()
        run = record.id.run_id
        try:
            old = await self._records.get(_elsewhere(run, where).action(record.id.action))
        except RecordNotFound:
            return Taken()
        again = Taken(source=_ran_in(old))
        if old.action_type != record.action_type or old.phase not in wire.SUCCESS_PHASES:
            return again
        if record.id.action in await self._forced_in(run):
            return again
        report = ""
        if record.action_type == ActionType.TASK:
            if loss := await self._loss(old):
                return Taken(source=again.source, stale=loss)
            report = next((a.report_uri for a in reversed(await self._records.attempts(old.id)) if a.report_uri), "")
        record.recovered_from = _origin(old)
        at = now()
        return Taken(
            event=ActionEvent(
                id=record.id,
                attempt=1,
                phase=ActionPhase.RECOVERED,
                occurred_at=at,
                output_uri=old.output_uri,
                report_uri=report,
                value=old.value,
                signalled_by=old.signalled_by,
                reasons=(Reason(f"recovered: reusing the result of {record.recovered_from}", at),),
            )
        )

    async def traces(self, id: ActionId, where: str, run_spec: Any = None) -> list[ActionRecord]:
        """Records for the traces that the action `id` of a recovering run need not make again. They have to be there
        before it runs: the SDK asks for them once. `run_spec` is needed before the run has a record."""
        if not where:
            return []
        forced = _forced(run_spec) if run_spec is not None else await self._forced_in(id.run_id)
        old = [
            record
            for record in await self._records.children(_elsewhere(id.run_id, where).action(id.action))
            if record.action_type == ActionType.TRACE
            and record.phase in wire.SUCCESS_PHASES
            and record.output_uri
            and record.id.action not in forced
        ]
        at = now()
        return [
            msgspec.structs.replace(
                record,
                id=id.run_id.action(record.id.action),
                phase=ActionPhase.RECOVERED,
                recovered_from=_origin(record),
                created_at=at,
                started_at=at,
                ended_at=at,
                updated_at=at,
            )
            for record in old
        ]

    async def verify(self, taken: Taken, record: ActionRecord, spec: bytes) -> Taken:
        """What `take` has matched by name, unless other code than `spec` computed it."""
        if taken.event is None or not (reason := await self._staleness.of_child(record, spec)):
            return taken
        source, record.recovered_from = origin_of(record).run, ""
        return Taken(source=source, stale=reason)

    async def verify_traces(self, traces: list[ActionRecord], spec: bytes) -> tuple[list[ActionRecord], str]:
        """Those of one task's `traces` that its code `spec` computed and whose data is complete, and why the others
        run again."""
        by_run = {origin_of(trace).run: trace for trace in traces}
        stale = {run: await self._staleness.of_code(trace, spec) for run, trace in by_run.items()}
        slots = asyncio.Semaphore(CHECKS_AT_ONCE)

        async def why_not(trace: ActionRecord) -> str:
            async with slots:
                return stale[origin_of(trace).run] or await self._loss(trace)

        reasons = await asyncio.gather(*map(why_not, traces))
        return [trace for trace, reason in zip(traces, reasons, strict=True) if not reason], max(reasons, default="")

    async def report(self, record: ActionRecord, reason: str) -> None:
        """Record why the stored action, or its traces, run again: on it, and once on its run and in the log."""
        if not reason:
            return
        run = record.id.run_id
        events = [_warning(record, f"not recovered: {reason}")] if record.parent else []
        summary = "recovery runs finished actions again"
        events.append(_warning(await self._records.get(run.action(ROOT_ACTION)), f"{summary}: {reason}"))
        if (run, reason) not in self._reported:
            log.warning(summary, run=str(run), reason=reason)
            self._reported[run, reason] = None
            if len(self._reported) > REMEMBERED_RUNS:
                self._reported.popitem(last=False)
        await self._records.apply(events)

    async def _forced_in(self, run: RunId) -> frozenset[str]:
        forced = self._forced_by_run.get(run)
        if forced is None:
            root = await self._records.get(run.action(ROOT_ACTION))
            forced = self._forced_by_run[run] = _forced(RunSpec.FromString(root.run_spec))
            if len(self._forced_by_run) > REMEMBERED_RUNS:
                self._forced_by_run.popitem(last=False)
        return forced

    async def _loss(self, record: ActionRecord) -> str:
        """Why the outputs of a task or trace cannot be reused, or empty. Raises StorageUnavailable in an outage, and
        the client then repeats its request."""
        spec, expected = await self._specs.of(record), partial(self._has_inventory, record)
        if record.action_type == ActionType.TRACE:
            uri, interface = record.output_uri, TraceSpec.FromString(spec).interface
        else:
            uri = f"{record.output_uri.rstrip('/')}/outputs.pb"
            interface = TaskSpec.FromString(spec).task_template.interface
        try:
            await self._checks.run(uri, partial(self.inventories.check, uri, interface, expected))
        except (DataLost, OutsideStorage, EntryUnusable) as error:
            return f"the outputs of run {_ran_in(record)} are incomplete: {error}"
        return ""

    async def _has_inventory(self, record: ActionRecord) -> bool:
        try:
            made = await self._records.get(origin_of(record)) if record.recovered_from else record
        except RecordNotFound:
            return False
        return self._db is not None and await expects_inventory(self._db, made.ended_at or made.created_at)


def _warning(record: ActionRecord, message: str) -> ActionEvent:
    """Records merge events of equal time and text, so the creation time makes it idempotent."""
    at = record.created_at
    reasons = (Reason(message, at, warning=True),)
    return ActionEvent(id=record.id, attempt=1, phase=ActionPhase.QUEUED, occurred_at=at, reasons=reasons)


def _forced(run_spec: Any) -> frozenset[str]:
    """The actions that have to run whatever became of their namesakes."""
    return frozenset(run_spec.recover.force_rerun_actions)


def _elsewhere(run: RunId, name: str) -> RunId:
    return RunId(run.org, run.project, run.domain, name)


def _origin(old: ActionRecord) -> str:
    """The action that made the outputs, as `run/action`."""
    return old.recovered_from or f"{old.id.run}/{old.id.action}"


def _ran_in(old: ActionRecord) -> str:
    """The run that has the children of `old`."""
    return _origin(old).partition("/")[0]
