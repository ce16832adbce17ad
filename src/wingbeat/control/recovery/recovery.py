"""Recovery: a run that reuses what succeeded in an earlier one, with the same or with edited code.

A child is recorded as RECOVERED, and never runs, if it has a counterpart (see `counterparts`) that the rule
accepts. The root action always runs: it is what decides which children there are.

Where to look is an annotation of each parent: its counterparts, newest first, each as `RUN`, or `RUN/ACTION` if the
name differs. An older one counts for calls that the newer ones never made, as when a fix failed early, and under
observation also after an edit was undone. A counterpart that was itself reused has its children in the run
that computed it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from functools import partial
from typing import Any

import msgspec
import structlog
from cachetools import LRUCache
from flyteidl2.common.run_pb2 import RelationType

from wingbeat.auth import Role, caller
from wingbeat.catalog.inventory import Inventories
from wingbeat.control.masking.runs import RunMasks
from wingbeat.control.recovery.answers import Answers
from wingbeat.control.recovery.cache_entries import CacheEntries
from wingbeat.control.recovery.counterparts import Counterparts, Match, result_of
from wingbeat.control.recovery.effects import Chains
from wingbeat.control.recovery.next_specs import NextSpecs
from wingbeat.control.recovery.options import Receipt, check_names, names_of, plan_of
from wingbeat.control.recovery.order import Doubt, Order, Position, Waited, called_since, moment_of
from wingbeat.control.recovery.present import KnownImages, Observer
from wingbeat.control.recovery.provenance import Provenances
from wingbeat.control.recovery.review import Repetition, Review
from wingbeat.control.recovery.rule import Cause, Decision
from wingbeat.control.recovery.secret_versions import SecretVersions
from wingbeat.control.recovery.trace_reuse import NOT_ASKED, ReuseRequest, TraceOffer, TraceReuse
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.errors import CLIENT, InvalidRequest
from wingbeat.control.rpc.names import missing_run
from wingbeat.database import Connection, Records
from wingbeat.database.run_facts import Fact, add_fact
from wingbeat.engine import parse_template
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
from wingbeat.resources.event_data import NotReused, ReuseWarning
from wingbeat.resources.records import Rerun
from wingbeat.resources.reuse import LABEL_RERUN
from wingbeat.resources.taskaction import (
    ANNOTATION_CACHE_OVERWRITE,
    ANNOTATION_RECOVER_AFTER,
    ANNOTATION_RECOVER_DOUBT,
    ANNOTATION_RECOVER_FROM,
    ANNOTATION_SECRET_VERSIONS,
)
from wingbeat.sdk.text import advice
from wingbeat.storage import Storage

log = structlog.get_logger("wingbeat.control")

REMEMBERED_RUNS = 256
SILENT_SECONDS = 1.0
"""A run says that it waits for a comparison that takes longer."""


class Taken(msgspec.Struct):
    """What became of a counterpart: `event` ends the record of an action that need not run; without one it runs, and
    `source` is where its own children are looked for (empty: nowhere)."""

    event: ActionEvent | None = None
    source: str = ""
    stale: str = ""
    """Why it runs."""
    lost: bool = False
    """Whether that is because data is missing."""
    order: Waited = Waited()
    """The fact `order` of the rule, which the calls below it inherit."""


def is_recovering(parent: TaskAction) -> bool:
    return ANNOTATION_RECOVER_FROM in parent.metadata.annotations


class Recovery:
    """Decides from stored data alone, so a restart or another replica decides the same."""

    def __init__(
        self,
        records: Records,
        storage: Storage,
        inventories: Inventories,
        secrets: SecretVersions,
        images: KnownImages | None,
        namespace: str,
        masks: RunMasks,
        *,
        can_observe: bool = False,
    ) -> None:
        provenances = Provenances(records, storage, inventories.versions, namespace)
        observer = Observer(records.database, storage, inventories.versions, secrets, images)
        self.inventories = inventories
        self.masks = masks
        self.counterparts = Counterparts(records, storage)
        self.next_specs = NextSpecs(records)
        self.order = Order(records)
        self.provenances = provenances
        self.chains = Chains(records, storage, provenances, observer.states)
        self.review = Review(records, storage, provenances, observer, inventories, self.chains)
        self.cache_entries = CacheEntries(records, storage, provenances, observer, inventories, masks, can_observe)
        self._answers = Answers(records, self.review, self.next_specs)
        self._traces = TraceReuse(records, storage, provenances, self.review, self.order)
        self._records = records
        self._secrets = secrets
        self._reported: LRUCache[tuple[ActionId, Reason], None] = LRUCache(REMEMBERED_RUNS)
        self._roots: LRUCache[str, ActionRecord] = LRUCache(REMEMBERED_RUNS)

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
                f"{run.project}/{run.domain}; {advice.RECOVER_RUN(source, run=source.run)}"
            )
        caller().require(Role.VIEWER, source.project, "recovering a run")
        if not (chain := [each.id.run_id for each in await self.chains.roots(source)]):
            raise missing_run(source)
        plan = plan_of(run_spec.SerializeToString(deterministic=True))
        await self._records.database.read(lambda c: check_names(c, plan, chain))
        return ",".join(each.run for each in chain)

    async def take(
        self,
        parent: TaskAction,
        record: ActionRecord,
        spec: bytes,
        claimed: Collection[str] = (),
        position: Position | None = None,
    ) -> Taken:
        """Whether `record`, of a child that `parent` asks for, can have the end of its counterpart. `spec` is its
        TaskSpec or ConditionAction. `claimed` are results that other actions of the run have."""
        record.recovered_from = ""
        annotations = parent.metadata.annotations
        if not (places := _places(parent.id, annotations.get(ANNOTATION_RECOVER_FROM))):
            return Taken()
        root = await self._root_above(parent)
        asker = f"{root.id} {root.created_at} {record.parent}"
        found: list[ActionRecord] = []
        taken, was_called = Taken(), False
        for index, place in enumerate(places):
            match = await self.counterparts.find(record, place, asker, claimed)
            was_called |= match.was_called
            if (old := match.earlier) is not None:
                if not found or self._may_go_back(root, old, found):
                    waited = await self._waited(root, parent, record, old, places[:index], position)
                    waited = waited.also(Waited(called_since(found[0]), Doubt.RERUN)) if found else waited
                    call = self._repetition(root, parent, record, spec, match, old, waited, position)
                    judged = await self._judge(root, call, match.report_uri, may_overrule=not found)
                    if judged.event:
                        return judged
                    taken = taken if found else msgspec.structs.replace(judged, order=waited)
                found.append(old)
        record.rerun = Rerun.RAN_AFTER if taken.order.text else Rerun.RAN
        if not found:
            return Taken(stale="its inputs are new" if was_called else f"run {places[0].run} did not call it")
        sources = dict.fromkeys(result_of(each).removesuffix(f"/{record.id.action}") for each in found)
        return msgspec.structs.replace(taken, source=",".join(sources))

    def _may_go_back(self, root: ActionRecord, old: ActionRecord, newer: list[ActionRecord]) -> bool:
        is_other = all(result_of(each) != result_of(old) for each in newer)
        return is_other and old.action_type == ActionType.TASK and plan_of(root.run_spec).observes

    async def _waited(
        self,
        root: ActionRecord,
        parent: TaskAction,
        new: ActionRecord,
        old: ActionRecord,
        skipped: list[ActionId],
        position: Position | None,
    ) -> Waited:
        annotations, thorough = parent.metadata.annotations, plan_of(root.run_spec).observes
        waited = Waited()
        if inherited := annotations.get(ANNOTATION_RECOVER_AFTER, ""):
            waited = Waited(inherited, Doubt(int(annotations.get(ANNOTATION_RECOVER_DOUBT, Doubt.PARENT))))
        if waited.doubt is not Doubt.PARENT:
            caller_change = partial(self.review.caller_change, root)
            waited = waited.also(
                await self.order.of_call(new, position, old, skipped, caller_change, thorough=thorough)
            )
        if not waited.text and new.action_type == ActionType.CONDITION:
            return Waited(await self._answers.pending_call(root, new, old), Doubt.PARENT)
        return waited

    def _repetition(
        self,
        root: ActionRecord,
        parent: TaskAction,
        new: ActionRecord,
        spec: bytes,
        match: Match,
        old: ActionRecord,
        waited: Waited,
        position: Position | None,
    ) -> Repetition:
        effects = partial(self.chains.since, root, old, reordered=waited.doubt is Doubt.REORDERED)
        return Repetition(
            old=old,
            new=new,
            spec=spec,
            order=waited.text,
            effects=None if waited.doubt is Doubt.PARENT else effects,
            moment=moment_of(parent, new, position),
            other_callers=partial(self._answers.other_callers, root, new, old),
            pickled=match.pickled,
        )

    async def _judge(self, root: ActionRecord, call: Repetition, report_uri: str, *, may_overrule: bool) -> Taken:
        """The user's request to reuse a task means its newest result."""
        record, old = call.new, call.old
        decision = await self._decide(root, call)
        if decision.reasons and not may_overrule:
            return Taken()
        if reason := decision.reason:
            return Taken(stale=reason.text, lost=reason.cause is Cause.LOST_OUTPUTS)
        if decision.reasons:
            await self._warn(root, f"`{record.name}` was reused as you asked, although {decision.reasons[0].text}")
        record.rerun = decision.kept
        record.recovered_from = result_of(old)
        at = now()
        return Taken(
            event=ActionEvent(
                id=record.id,
                attempt=1,
                phase=ActionPhase.RECOVERED,
                occurred_at=at,
                output_uri=old.output_uri,
                report_uri=report_uri,
                value=old.value,
                signalled_by=old.signalled_by,
                reasons=(Reason(f"recovered: reusing the result of {record.recovered_from}", at),),
            )
        )

    async def _decide(self, root: ActionRecord, call: Repetition) -> Decision:
        try:
            async with asyncio.timeout(SILENT_SECONDS):
                return await self.review.decide(root, call)
        except TimeoutError:  # The comparisons that it has started go on.
            await self._note(root, Reason(f"comparing the code with that of run {call.old.id.run}", root.created_at))
        return await self.review.decide(root, call)

    async def record_plan(self, root: ActionRecord, receipt: Receipt) -> None:
        """For a stored run, so that its report can tell what differed."""

        def job(c: Connection) -> None:
            for name, (reused, run) in receipt.expected.items():
                add_fact(c, root.id.run_id, Fact.PLANNED, name, f"{reused},{run}")

        if receipt.expected:
            await self._records.database.write(job)

    async def record_secrets(self, task: ActionRecord, spec: bytes) -> None:
        """For every task that is about to run, so that its run can be recovered."""
        if task.action_type == ActionType.TASK:
            await self._secrets.record(task.id.run_id, spec)

    async def prepare(self, action: TaskAction, record: ActionRecord, taken: Taken) -> None:
        """For an action that will run: notes its order, its secrets, and whether it overwrites its cache entry."""
        annotations = action.metadata.annotations
        if not record.parent:
            self.masks.forget(record.id.run_id)
        if action.spec.task_type == "actor" and (
            versions := await self._secrets.of_worker(action.id.run_id, parse_template(action.spec.task_template))
        ):
            annotations[ANNOTATION_SECRET_VERSIONS] = versions
        if taken.order.text:
            annotations[ANNOTATION_RECOVER_AFTER] = taken.order.text
            annotations[ANNOTATION_RECOVER_DOUBT] = f"{taken.order.doubt:d}"
        if taken.source and not record.parent:
            await self.chains.begin(record)
        if not taken.source and LABEL_RERUN not in annotations:
            return
        root = await self._root(record.id) if record.parent else record
        plan = plan_of(root.run_spec)
        annotations.pop(ANNOTATION_CACHE_OVERWRITE, None)
        if plan.overwrites_cache or plan.rerun & names_of(record):  # A cache hit would not be a rerun.
            annotations[ANNOTATION_CACHE_OVERWRITE] = "true"

    async def explain(self, record: ActionRecord, taken: Taken) -> None:
        """Record why the stored action runs: on it, and once per name on its run and in the log."""
        if taken.stale:
            stale = await self._masked(record, taken.stale)
            await self._not_reused(await self._root(record.id), record.name, stale, warning=taken.lost)
            await self._records.apply([_event(record, Reason(f"not reused: {stale}", record.created_at, taken.lost))])

    async def take_trace(self, task: TaskAction, request: ReuseRequest) -> TraceOffer | bool:
        """The reply to a task that is about to call a trace. Raises InvalidRequest."""
        if not (places := _places(task.id, task.metadata.annotations.get(ANNOTATION_RECOVER_FROM))):
            return False
        root = await self._root_above(task)
        decision = await self._traces.decide(root, task, places, request)
        if decision.reason:
            await self._not_reused(root, request.name, await self._masked(root, decision.reason))
        if decision.warning:
            await self._warn(root, await self._masked(root, decision.warning))
        return decision.reply

    async def explain_trace(self, trace: ActionRecord) -> None:
        """For one that a recovering task has run. Its run has the reason already if the task has asked."""
        root = await self._root(trace.id)
        events = (each.data for attempt in await self._records.attempts(root.id) for each in attempt.reasons)
        if not any(isinstance(each, NotReused) and each.name == trace.name for each in events):
            await self._not_reused(root, trace.name, NOT_ASKED)

    async def _masked(self, record: ActionRecord, reason: str) -> str:
        """A reason may name an input's file."""
        return (await self.masks.remembered(record.id.run_id)).text(reason)

    async def _not_reused(self, root: ActionRecord, name: str, reason: str, *, warning: bool = False) -> None:
        await self._note(
            root, Reason(f"`{name}` is not reused: {reason}", root.created_at, warning, NotReused(name, reason))
        )

    async def _warn(self, root: ActionRecord, message: str) -> None:
        await self._note(root, Reason(message, root.created_at, warning=True, data=ReuseWarning()))

    async def _note(self, root: ActionRecord, reason: Reason) -> None:
        if (root.id, reason) not in self._reported:
            await self._records.apply([_event(root, reason)])
            (log.warning if reason.warning else log.info)("recovery", run=str(root.id.run_id), note=reason.message)
            self._reported[root.id, reason] = None

    async def _root_above(self, parent: TaskAction) -> ActionRecord:
        """As it was at the parent's first call. A decision uses only what the root was created with."""
        if (root := self._roots.get(parent.metadata.uid)) is None:
            root = self._roots[parent.metadata.uid] = await self._root(parent.id)
        return root

    async def _root(self, id: ActionId) -> ActionRecord:
        return await self._records.get(id.run_id.action(ROOT_ACTION))


def _event(record: ActionRecord, reason: Reason) -> ActionEvent:
    """Records merge reasons of equal time and text, so one with the creation time is idempotent."""
    return ActionEvent(
        id=record.id, attempt=1, phase=ActionPhase.QUEUED, occurred_at=record.created_at, reasons=(reason,)
    )


def _places(id: ActionId, annotation: str | None) -> list[ActionId]:
    """The counterparts of the action `id`."""
    parts = [each.partition("/") for each in annotation.split(",")] if annotation else []
    return [msgspec.structs.replace(id, run=run, action=action or id.action) for run, _, action in parts]
