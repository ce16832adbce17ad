"""Recovery: a run that reuses what succeeded in an earlier one, with the same or with edited code.

A child is recorded as RECOVERED, and never runs, if it has a counterpart that succeeded (see `counterparts`), the edits
cannot have affected it (`staleness`), and its data is complete (`catalog.inventory`). An answer to a condition also
needs the same history (`answers`). The root action always runs: it is what decides which children there are.

Where to look is an annotation of each parent: its counterparts, newest first, each as `RUN`, or `RUN/ACTION` if the
name differs. An older one counts only for calls that the newer ones never made, as when a fix failed early. A
counterpart that was itself reused has its children in the run that computed it.
"""

from __future__ import annotations

import contextlib
from collections import OrderedDict
from collections.abc import Collection
from functools import partial
from typing import Any

import msgspec
import structlog
from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.task.task_definition_pb2 import TaskSpec, TraceSpec

from wingbeat.auth import Role, caller
from wingbeat.catalog.inventory import Checked, DataLost, Inventories, expects_inventory
from wingbeat.catalog.operations import Operations
from wingbeat.control.data.specs import Specs
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.errors import CLIENT, InvalidRequest
from wingbeat.control.rpc.names import missing_run
from wingbeat.control.workflow.answers import Answers
from wingbeat.control.workflow.counterparts import Counterparts, Match, result_of
from wingbeat.control.workflow.recovery_plan import check_names, names_of, plan_of
from wingbeat.control.workflow.staleness import Staleness, moving_image, origin_of
from wingbeat.control.workflow.trace_reuse import TraceReuse
from wingbeat.database import Database, RecordNotFound, Records
from wingbeat.resources import (
    ROOT_ACTION,
    ActionEvent,
    ActionId,
    ActionPhase,
    ActionRecord,
    ActionType,
    CacheStatus,
    Reason,
    RunId,
    TaskAction,
)
from wingbeat.resources.event_data import NotReused, ReuseWarning
from wingbeat.resources.reuse import LABEL_RERUN
from wingbeat.resources.taskaction import ANNOTATION_CACHE_OVERWRITE, ANNOTATION_RECOVER_FROM
from wingbeat.sdk.walker import printable
from wingbeat.storage import OutsideStorage, Storage
from wingbeat.storage.protocol import EntryUnusable

log = structlog.get_logger("wingbeat.control")

REMEMBERED_RUNS = 256
EARLIER_RUNS = 5
"""Of a chain of recoveries, in which a call is looked for."""
ASKED = "you asked for it"


class Taken(msgspec.Struct):
    """What became of a counterpart: `event` ends the record of an action that need not run; without one it runs, and
    `source` is where its own children are looked for (empty: nowhere)."""

    event: ActionEvent | None = None
    source: str = ""
    stale: str = ""
    """Why it runs."""
    lost: bool = False
    """Whether that is because data is missing."""
    traces: dict[str, str] = {}
    """Why its traces run again, by their name."""


def is_recovering(parent: TaskAction) -> bool:
    return ANNOTATION_RECOVER_FROM in parent.metadata.annotations


class Recovery:
    """Decides from stored data alone, so a restart or another replica decides the same."""

    def __init__(
        self, records: Records, storage: Storage, db: Database | None = None, inventories: Inventories | None = None
    ) -> None:
        self.inventories = inventories or Inventories(storage)
        self._checks: Operations[Checked | None] = Operations()
        self._db = db
        self._storage = storage
        self._specs = Specs(records)
        self._reported: OrderedDict[tuple[ActionId, Reason], None] = OrderedDict()
        self._counterparts = Counterparts(records, storage)
        self._staleness = Staleness(db, records, storage)
        self._answers = Answers(records, self._staleness, self._would_run)
        self.traces = TraceReuse(records, storage, self._staleness, self._loss)
        self._records = records

    async def source(self, run_spec: Any, run: RunId) -> str:
        """Where the root of the new `run` looks for its children; empty when it recovers nothing. Raises
        InvalidRequest, Denied, and Missing when there is no such run."""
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
        caller().require(Role.VIEWER, source.project, "recovering a run")
        if not (chain := await self._chain(source)):
            raise missing_run(source)
        plan = plan_of(run_spec.SerializeToString(deterministic=True))
        await self._records.database.read(lambda c: check_names(c, plan, chain))
        return ",".join(each.run for each in chain)

    async def _chain(self, run: RunId) -> list[RunId]:
        roots: list[ActionRecord] = []
        with contextlib.suppress(RecordNotFound):
            while run.run and len(roots) < EARLIER_RUNS:
                root = await self._records.get(run.action(ROOT_ACTION))
                if roots and root.created_at > roots[-1].created_at:  # It was pruned, and its name used again.
                    break
                roots.append(root)
                run = msgspec.structs.replace(run, run=plan_of(root.run_spec).earlier)
        return [each.id.run_id for each in roots]

    async def take(
        self, parent: TaskAction, record: ActionRecord, spec: bytes = b"", claimed: Collection[str] = ()
    ) -> Taken:
        """Whether `record`, of a child that `parent` asks for, can have the end of its counterpart. `spec` is its
        TaskSpec or ConditionAction, if that may differ. `claimed` are results that other actions of the run have."""
        record.recovered_from = ""
        places = _places(
            record.id.run_id.action(record.parent), parent.metadata.annotations.get(ANNOTATION_RECOVER_FROM)
        )
        if not places:
            return Taken()
        root = await self._root(record.id)
        asker = f"{root.id} {root.created_at} {record.parent}"
        found: list[ActionRecord] = []
        taken, was_called = Taken(), False
        for place in places:
            match = await self._counterparts.find(record, place, asker, claimed)
            was_called |= match.was_called
            if match.earlier is not None:
                if not found and (taken := await self._judge(root, record, spec, match, match.earlier)).event:
                    return taken
                found.append(match.earlier)
        if not found:
            return Taken(stale="its inputs are new" if was_called else f"run {places[0].run} did not call it")
        sources = dict.fromkeys(result_of(each).removesuffix(f"/{record.id.action}") for each in found)
        return msgspec.structs.replace(taken, source=",".join(sources))

    async def _judge(
        self, root: ActionRecord, record: ActionRecord, spec: bytes, match: Match, old: ActionRecord
    ) -> Taken:
        plan, origin, spec = plan_of(root.run_spec), origin_of(old), spec or await self._specs.of(old)
        if old.phase not in wire.SUCCESS_PHASES:
            return Taken(stale=f"it did not succeed in run {old.id.run}")
        if plan.forced & {record.id.action, old.id.action} or plan.rerun & names_of(record):
            return Taken(stale=ASKED)
        doubt = report = ""
        if record.action_type == ActionType.CONDITION:
            if changed := await self._staleness.of_question(origin, spec):
                return Taken(stale=changed)  # As with other inputs, the user cannot ask to reuse it.
            stale = await self._answers.why_void(root, record, old)
        else:
            below = await self._staleness.descendants(root, origin)
            if named := plan.rerun & below.names:
                return Taken(stale=f"it calls `{min(named)}`")
            if match.rewritten and self._storage.relative(match.rewritten) is not None:
                return Taken(stale=f"its input {match.rewritten} has been written again")
            if plan.overwrites_cache and (below.cached or old.cache_status == CacheStatus.HIT):
                return Taken(stale="its result came from the cache, which this run overwrites")
            stale = await self._staleness.of_task(root, origin, spec, below, pickled=match.pickled)
            if below.answered and (void := stale or await self._answers.why_void(root, record, old)):
                # Even if its reuse is requested. When it runs, each of its conditions is judged by itself.
                return Taken(stale=stale or f"it asks a question, and {void}")
            if image := moving_image(spec, below):
                doubt = f"`{record.name}` was reused, although the tag of the image {image} may have moved"
            if match.rewritten:  # Outside the storage, it may also be a folder that later tasks write to.
                doubt = f"`{record.name}` was reused, although its input {printable(match.rewritten)} has changed since"
        if stale and not plan.reuse & names_of(record):
            return Taken(stale=stale)
        if record.action_type == ActionType.TASK:
            if loss := await self._loss(old):
                return Taken(stale=loss, lost=True)
            report = next((a.report_uri for a in reversed(await self._records.attempts(old.id)) if a.report_uri), "")
        if stale or doubt:
            await self._warn(root, f"`{record.name}` was reused as you asked, although {stale}" if stale else doubt)
        record.recovered_from = result_of(old)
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

    async def _would_run(self, root: ActionRecord, call: ActionRecord, caller: ActionRecord) -> bool:
        """Predicts `_judge` for a `call` of an earlier run, which the new `caller` has yet to repeat."""
        plan, below = plan_of(root.run_spec), await self._staleness.descendants(root, origin_of(call))
        if call.phase not in wire.SUCCESS_PHASES or call.id.action in plan.forced:
            return True
        if plan.rerun & (names_of(call) | below.names):
            return True
        if plan.overwrites_cache and (below.cached or call.cache_status == CacheStatus.HIT):
            return True
        if not plan.reuse & names_of(call) and await self._staleness.of_next_call(root, call, caller):
            return True
        return bool(await self._loss(call))

    async def prepare(self, action: TaskAction, record: ActionRecord, spec: bytes, taken: Taken) -> list[ActionRecord]:
        """For an action that will run: returns the traces that it need not make again, which have to be stored with it
        because the SDK asks for them once. Adds to `taken` why the others run."""
        annotations = action.metadata.annotations
        if not taken.source and LABEL_RERUN not in annotations:
            return []
        root = await self._root(record.id) if record.parent else record
        plan = plan_of(root.run_spec)
        annotations.pop(ANNOTATION_CACHE_OVERWRITE, None)
        if plan.overwrites_cache or plan.rerun & names_of(record):  # A cache hit would not be a rerun.
            annotations[ANNOTATION_CACHE_OVERWRITE] = "true"
        return await self.traces.kept(root, record, _places(record.id, taken.source), spec, taken.traces)

    async def explain(self, record: ActionRecord, taken: Taken) -> None:
        """Record why the stored action, and its traces, run: on it, and once per name on its run and in the log."""
        reasons = ({record.name: taken.stale} if taken.stale else {}) | taken.traces
        if not reasons:
            return
        root = await self._root(record.id)
        for name, reason in reasons.items():
            data = NotReused(name, reason)
            await self._note(root, Reason(f"`{name}` is not reused: {reason}", root.created_at, taken.lost, data))
        if taken.stale:
            await self._records.apply(
                [_event(record, Reason(f"not reused: {taken.stale}", record.created_at, taken.lost))]
            )

    async def _warn(self, root: ActionRecord, message: str) -> None:
        await self._note(root, Reason(message, root.created_at, warning=True, data=ReuseWarning()))

    async def _note(self, root: ActionRecord, reason: Reason) -> None:
        if (root.id, reason) not in self._reported:
            await self._records.apply([_event(root, reason)])
            (log.warning if reason.warning else log.info)("recovery", run=str(root.id.run_id), note=reason.message)
            self._reported[root.id, reason] = None
            if len(self._reported) > REMEMBERED_RUNS:
                self._reported.popitem(last=False)

    async def _root(self, id: ActionId) -> ActionRecord:
        return await self._records.get(id.run_id.action(ROOT_ACTION))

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
            return f"the outputs of run {origin_of(record).run} are incomplete: {error}"
        return ""

    async def _has_inventory(self, record: ActionRecord) -> bool:
        try:
            made = await self._records.get(origin_of(record)) if record.recovered_from else record
        except RecordNotFound:
            return False
        return self._db is not None and await expects_inventory(self._db, made.ended_at or made.created_at)


def _event(record: ActionRecord, reason: Reason) -> ActionEvent:
    """Records merge reasons of equal time and text, so one with the creation time is idempotent."""
    return ActionEvent(
        id=record.id, attempt=1, phase=ActionPhase.QUEUED, occurred_at=record.created_at, reasons=(reason,)
    )


def _places(id: ActionId, annotation: str | None) -> list[ActionId]:
    """The counterparts of the action `id`."""
    parts = [each.partition("/") for each in annotation.split(",")] if annotation else []
    return [msgspec.structs.replace(id, run=run, action=action or id.action) for run, _, action in parts]
