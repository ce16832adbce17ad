"""Gathers the facts about a task, trace or condition in a recovery, and asks the rule."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

import msgspec
from cachetools import LRUCache
from flyteidl2.core.interface_pb2 import TypedInterface
from flyteidl2.task.task_definition_pb2 import TaskSpec, TraceSpec
from flyteidl2.workflow.run_definition_pb2 import ConditionAction
from msgspec.structs import replace

from wingbeat.catalog.inventory import Checked, DataLost, Inventories, expects_inventory
from wingbeat.catalog.operations import Operations
from wingbeat.control.data.specs import Specs
from wingbeat.control.recovery import rule
from wingbeat.control.recovery.edits.verdicts import Verdict
from wingbeat.control.recovery.effects import Chains, Effects
from wingbeat.control.recovery.input_digests import InputDigests, exact
from wingbeat.control.recovery.options import names_of, plan_of
from wingbeat.control.recovery.present import NewCall, Observer
from wingbeat.control.recovery.provenance import Provenances, origin_of, parent_of
from wingbeat.control.recovery.rule import Decision, Facts
from wingbeat.control.rpc import wire
from wingbeat.database import Records, get_record
from wingbeat.resources import ActionId, ActionRecord, ActionType, CacheStatus
from wingbeat.sdk.replay.contract import question_of
from wingbeat.storage import OutsideStorage, Storage
from wingbeat.storage.protocol import EntryUnusable

ASKED = "you asked for it"
_REMEMBERED_CALLERS = 1024


class Repetition(msgspec.Struct, frozen=True, kw_only=True):
    """A call that repeats `old`, as it happens or as it is predicted."""

    old: ActionRecord
    new: ActionRecord
    """Only its names and its inputs count, so a prediction gives `old`."""
    spec: bytes
    """The new TaskSpec or ConditionAction. For a trace, the TaskSpec of its task."""
    order: str
    moment: str
    other_callers: Callable[[], Awaitable[str]]
    """How the tasks above it differ from those above the earlier call. For a trace, only its own task counts."""
    effects: Callable[[], Awaitable[list[Effects]]] | None = None
    """For `Facts.effects`."""
    pickled: bool = False
    """Whether an input is a pickle."""
    check_outputs: bool = True


class Review:
    """It records nothing. `root` is the root action of the recovery, which need not be stored.

    All methods raise Busy and StorageUnavailable for a fact that is unavailable now, and clients then ask again."""

    def __init__(
        self,
        records: Records,
        storage: Storage,
        provenances: Provenances,
        observer: Observer,
        inventories: Inventories,
        chains: Chains,
    ) -> None:
        self._chains = chains
        self._records = records
        self._provenances = provenances
        self._observer = observer
        self._inventories = inventories
        self._specs = Specs(records)
        self._digests = InputDigests(storage)
        self._checks: Operations[Checked | None] = Operations()
        self._callers: LRUCache[str, str] = LRUCache(_REMEMBERED_CALLERS)

    async def decide(self, root: ActionRecord, call: Repetition) -> Decision:
        plan, old, names = plan_of(root.run_spec), call.old, names_of(call.new)
        if old.phase not in wire.SUCCESS_PHASES:
            return rule.decide(Facts(failed_in=old.id.run))
        if plan.forced & {call.new.id.action, old.id.action} or plan.rerun & names:
            return rule.decide(Facts(request=ASKED))
        if old.action_type == ActionType.CONDITION:
            facts = await self._of_condition(call)
        elif old.action_type == ActionType.TRACE:
            facts = await self._of_trace(root, call)
        else:
            facts = await self._of_task(root, call)
        facts = replace(facts, order=call.order, reused_names=plan.reuse)
        if facts.comparison and facts.comparison[0].observed:
            effects = await call.effects() if call.effects and call.order else None
            facts = replace(facts, effects=effects, history=await self._chains.history(root))
        waivers = rule.NAMED if plan.reuse & names else _general_waivers(root)
        decision = rule.decide(facts, waivers)
        if old.output_uri and old.action_type != ActionType.CONDITION and call.check_outputs and not decision.reason:
            decision = rule.decide(await self._with_outputs(facts, old), waivers)
        return decision

    async def caller_change(self, root: ActionRecord, old: ActionRecord, new: ActionRecord, spec: bytes = b"") -> str:
        """Why the task `new` may hold other values than `old` did, even if its calls return the same. `spec` is that of
        `new`, if it is not stored."""
        key = f"{root.id} {root.created_at} {new.id} {old.id}"
        if key not in self._callers:
            earlier = await self._provenances.of_process(old)
            call = _new_call(root, new, spec or await self._specs.of(new), key)
            present = await self._observer.observe(earlier, call, lambda verdict: verdict.own)
            facts = Facts(
                # Many tasks only log their run's name, or get it from a library that does.
                comparison=(earlier, replace(present, mentions_run=False)),
                history=await self._chains.history(root) if earlier.observed else None,
                other_inputs="" if new.parent else await self.other_inputs(old, new),
            )
            reason = rule.decide(facts, _general_waivers(root)).reason
            self._callers[key] = reason.text if reason else ""
        return self._callers[key]

    async def other_inputs(self, earlier: ActionRecord, root: ActionRecord) -> str:
        """Only a root can have other inputs than its counterpart."""
        if earlier.input_uri == root.input_uri:
            return ""
        old, new = await self._digests.read(earlier.input_uri), await self._digests.read(root.input_uri)
        if old is None or new is None:
            return f"the inputs of run {earlier.id.run} are no longer stored"
        content = partial(self._digests.content, project=root.id.project)
        if exact(old) == exact(new) or await content(old) == await content(new):
            return ""
        return "an input of the run changed"

    async def _of_task(self, root: ActionRecord, call: Repetition) -> Facts:
        plan = plan_of(root.run_spec)
        earlier = await self._provenances.of_task(call.old)
        if named := plan.rerun & earlier.names:
            return Facts(request=f"it calls `{min(named)}`")
        if plan.overwrites_cache and (earlier.has_cache_hit or call.old.cache_status == CacheStatus.HIT):
            return Facts(request="its result came from the cache, which this run overwrites")
        new = _new_call(root, call.new, call.spec, call.moment)
        present = await self._observer.observe(earlier, new, partial(edit_of_task, pickled=call.pickled))
        return Facts(comparison=(earlier, present), other_code=await call.other_callers() if earlier.has_answer else "")

    async def _of_trace(self, root: ActionRecord, call: Repetition) -> Facts:
        """A trace shares the process of its task."""
        origin = await self._get(origin_of(call.old))
        if origin is None or (task := await self._get(parent_of(origin))) is None:
            return Facts(lost_outputs=f"run {origin_of(call.old).run} is no longer recorded")
        if plan_of(root.run_spec).rerun & names_of(task):
            return Facts(other_code=f"you asked to run `{task.name}` again")
        has_pickle = b"PythonPickle" in await self._specs.of(call.old)

        def edit(verdict: Verdict) -> str:
            if verdict.of_trace(origin.name) or not (has_pickle and verdict.pickles):
                return verdict.of_trace(origin.name)
            return f"{verdict.pickles}, and an input or output is a pickle"

        earlier = await self._provenances.of_process(task, origin)
        present = await self._observer.observe(earlier, _new_call(root, call.new, call.spec, call.moment), edit)
        return Facts(comparison=(earlier, present), other_code=await call.other_callers())

    async def _of_condition(self, call: Repetition) -> Facts:
        origin = await self._get(origin_of(call.old))
        if origin is None:
            return Facts(other_inputs="the run in which it was answered is no longer recorded")
        old, new = (ConditionAction.FromString(each) for each in (await self._specs.of(origin), call.spec))
        if question_of(old) != question_of(new):
            return Facts(other_inputs="the question changed")
        return Facts(other_code=await call.other_callers())

    async def _with_outputs(self, facts: Facts, record: ActionRecord) -> Facts:
        uri, interface = _outputs_of(record, await self._specs.of(record))
        check = partial(self._inventories.check, uri, interface, partial(self._has_inventory, record), _always)
        try:
            checked = await self._checks.run(uri, check)
        except (DataLost, OutsideStorage, EntryUnusable) as error:
            return replace(facts, lost_outputs=f"the outputs of run {origin_of(record).run} are incomplete: {error}")
        return replace(facts, changed_outputs=checked.change if checked else "")

    async def _has_inventory(self, record: ActionRecord) -> bool:
        made = await self._get(origin_of(record)) if record.recovered_from else record
        return made is not None and await expects_inventory(self._records.database, made.ended_at or made.created_at)

    async def _get(self, id: ActionId) -> ActionRecord | None:
        return await self._records.database.read(lambda c: get_record(c, id))


def edit_of_task(verdict: Verdict, *, pickled: bool) -> str:
    if pickled and verdict.pickles and not verdict.code:
        return f"{verdict.pickles}, and an input is a pickle"
    return verdict.code


def _general_waivers(root: ActionRecord) -> rule.Waivers:
    return rule.UNCHANGED_CODE if plan_of(root.run_spec).reuses_unchanged else frozenset()


def _new_call(root: ActionRecord, call: ActionRecord, spec: bytes, moment: str) -> NewCall:
    plan = plan_of(root.run_spec)
    id = root.id.run_id.action(call.id.action)
    return NewCall(id=id, spec=spec, variables=plan.variables, caps=plan.caps, input_uri=call.input_uri, moment=moment)


async def _always() -> bool:
    """A recovery follows a failure, which an unreadable file may have caused."""
    return True


def _outputs_of(record: ActionRecord, spec: bytes) -> tuple[str, TypedInterface]:
    """The URI of the outputs of a task or trace, and its interface."""
    if record.action_type == ActionType.TRACE:
        return record.output_uri, TraceSpec.FromString(spec).interface
    return f"{record.output_uri.rstrip('/')}/outputs.pb", TaskSpec.FromString(spec).task_template.interface
