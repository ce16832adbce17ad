"""The plan of a recovery: what the rule would decide if its tasks made the same calls as in the earlier run."""

from __future__ import annotations

import asyncio
import datetime as dt
import shlex
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from functools import partial

from wingbeat.concurrency.pacing import paced
from wingbeat.control.data.code import code_of
from wingbeat.control.recovery import rule
from wingbeat.control.recovery.counterparts import result_of
from wingbeat.control.recovery.edits.verdicts import PICKLE_CHANGED
from wingbeat.control.recovery.effects import Effects
from wingbeat.control.recovery.options import Receipt, plan_of
from wingbeat.control.recovery.order import called_since, end_of, end_of_wait, follows
from wingbeat.control.recovery.provenance import BATCH, origin_of, parent_of
from wingbeat.control.recovery.recovery import Recovery
from wingbeat.control.recovery.review import Repetition
from wingbeat.control.recovery.rule import Cause, Decision
from wingbeat.control.rpc import wire
from wingbeat.database import Connection, Records, get_record
from wingbeat.resources import ROOT_ACTION, ActionId, ActionRecord, ActionType, RunId
from wingbeat.resources.records import Rerun
from wingbeat.resources.reuse import IF_INPUTS_CHANGE, REUSE_UNCHANGED, Calls, PlannedCalls, RecoveryPlan
from wingbeat.sdk.replay.contract import ALL_UP_TO, MODE_VARIABLE

CHECKED_CALLS = 100
"""Of one task, whose stored files the plan checks. The recovery checks all."""
DEPTH = 100
OUTSIDE_DATA = "reused calls do not read or write outside data again; on the command line, --rerun TASK repeats one"


@dataclass
class _Call:
    """A call that the recovery is expected to repeat."""

    counterparts: list[ActionRecord]
    """In the earlier runs, newest first."""
    origin: ActionRecord
    """The action that computed the result of the first."""
    skipped: list[ActionRecord] = field(default_factory=list)
    """The parents in newer runs that did not reach it."""

    @property
    def old(self) -> ActionRecord:
        return self.counterparts[0]


class _Reruns:
    """The calls of one parent that will run. It predicts which others wait for them, from the earlier runs' records."""

    def __init__(self, calls: list[_Call]) -> None:
        self._ends = {call.old.id: end_of(call.old) for call in calls}
        self._causes: dict[ActionId, str] = {}
        self._first: dict[str, tuple[dt.datetime, str]] = {}
        """For each earlier run, the one that ended first."""

    def add(self, call: _Call, cause: str) -> None:
        """`cause` is its own name, or that of the call because of which it runs."""
        old = call.old
        self._causes[old.id] = cause
        self._first[old.id.run] = min((end_of(old), cause), self._first.get(old.id.run, (end_of(old), cause)))

    def before(self, call: _Call) -> str:
        old = call.old
        for run, (_, cause) in self._first.items():
            if run != old.id.run:  # A newer run ended before it reached the call.
                return cause
        if old.waited_for is None:
            until = end_of_wait(old)
        else:
            named = old.id.run_id.action(old.waited_for.removeprefix(ALL_UP_TO))
            if not old.waited_for.startswith(ALL_UP_TO) or named not in self._ends:
                return self._causes.get(named, "")
            until = self._ends[named]
        end, cause = self._first.get(old.id.run, (until, ""))
        return cause if end <= until else ""


@dataclass
class _Parent:
    """A task that will run."""

    call: _Call
    spec: bytes
    after: str = ""
    """The name of a call that will run, and that it waits for."""
    order: str = ""
    """The fact `order` of the task, which its calls inherit."""
    above: _Parent | None = None
    depth: int = 0
    is_uncertain: bool = False
    """Under observation: whether it may get other inputs."""


class Planner:
    """Makes the plan of one recovery, and stores nothing. `root` is the record that its root action would have.

    It predicts each call's specification and what that call waits for, and the rule decides. It cannot know the inputs
    that a task will pass, so it assumes the earlier ones."""

    def __init__(self, recovery: Recovery, records: Records, root: ActionRecord) -> None:
        self._recovery = recovery
        self._records = records
        self._root = root
        self._observes = plan_of(root.run_spec).observes
        self._moment = f"{root.id} {root.created_at}"
        self._reusable = Counter[str]()
        self._unless_inputs = Counter[str]()
        self._uncertain: set[str] = set()
        """The tasks whose calls may be others than before."""
        self._effects = Effects()
        """Of the calls that will run, if they do what they did."""
        self._run = Counter[tuple[str, str, str, str]]()
        self._warnings: dict[str, None] = {}

    async def plan(self, spec: bytes, chain: list[RunId]) -> RecoveryPlan:
        """`spec` is the root's TaskSpec, and `chain` the runs that it recovers."""
        roots = [await self._records.get(run.action(ROOT_ACTION)) for run in chain]
        await self._visit(_Parent(_Call(roots, roots[0]), spec))
        running = Counter[str]()
        for (name, *_), count in self._run.items():
            running[name] += count
        certain = (name for name in (*self._reusable, *running) if name not in self._uncertain)
        expected = {name: (self._reusable[name], running[name]) for name in certain}
        reusable = [Calls(name, count) for name, count in (self._reusable - self._unless_inputs).items()]
        reusable += [Calls(name, count, IF_INPUTS_CHANGE) for name, count in self._unless_inputs.items()]
        return RecoveryPlan(
            source=chain[0].run,
            reusable=tuple(reusable),
            run=tuple(PlannedCalls(name, count, *why) for (name, *why), count in self._run.items()),
            notes=tuple(await self._notes(roots[0])),
            warnings=tuple(self._warnings),
            receipt=Receipt.of(expected).encode(),
        )

    async def _visit(self, parent: _Parent) -> None:
        calls = await self._calls_of(parent.call)
        reruns = _Reruns(calls)
        is_uncertain = parent.is_uncertain or (
            self._observes and bool(await self._other_callers(parent, only_own=True))
        )
        specs: dict[tuple[object, ...], bytes] = {}
        async for call in self._with_provenances(calls):
            old, after = call.old, parent.after or reruns.before(call)
            may_differ = is_uncertain or (self._observes and bool(after))
            skipped = [origin_of(each) for each in call.skipped]
            order = parent.order or follows(after) or await self._recovery.order.in_earlier_runs(old, skipped)
            alike = (parent_of(old), old.spec_digest, old.task, old.environment)  # As all calls of a map are.
            if (spec := specs.get(alike)) is None:
                spec = specs[alike] = await self._recovery.next_specs.of(old, parent.spec)
            decision = await self._decide(parent, old, spec, order)
            if decision.reason and await self._can_go_back(parent, call, spec):
                decision, may_differ, is_uncertain = Decision(), True, True
            if may_differ:
                self._uncertain.add(old.name)
            if decision.reason is None:
                self._reusable[old.name] += 1
                if may_differ and not decision.reasons:
                    self._unless_inputs[old.name] += 1
                if decision.reasons:
                    self._warnings[f"`{old.name}` will be reused as you asked, although {decision.reasons[0].text}"] = (
                        None
                    )
                continue
            only_after = after if decision.reason.cause is Cause.ORDER else ""
            self._run[old.name, decision.reason.text, _override(old, decision), only_after] += 1
            reruns.add(call, after or old.name)
            if old.action_type == ActionType.TASK and parent.depth < DEPTH:
                await self._visit(_Parent(call, spec, after, order, parent, parent.depth + 1, may_differ))
            if self._observes and old.action_type != ActionType.CONDITION:
                is_task = old.action_type == ActionType.TASK
                self._effects.add(
                    old.name, (await self._recovery.provenances.of_task(old)).observed if is_task else None
                )

    async def _with_provenances(self, calls: list[_Call]) -> AsyncIterator[_Call]:
        """The calls, each after the provenances of its batch have been read."""
        for start in range(0, len(calls), BATCH):
            batch = calls[start : start + BATCH]
            await self._recovery.provenances.load([(each.old, each.origin) for each in batch if _has_result(each)])
            async for call in paced(batch):
                yield call

    async def _can_go_back(self, parent: _Parent, call: _Call, spec: bytes) -> bool:
        """Whether an older result is valid, if the call gets the inputs of that one."""
        if not self._observes or call.old.action_type != ActionType.TASK:
            return False
        results = {result_of(each): each for each in reversed(call.counterparts)}
        older = [each for each in call.counterparts[1:] if results[result_of(each)] is each]
        # At once, because each may need a comparison of bundles.
        decisions = await asyncio.gather(*(self._decide(parent, each, spec, called_since(call.old)) for each in older))
        return any(not decision.reasons for decision in decisions)

    async def _effects_since(self, old: ActionRecord) -> list[Effects]:
        return [*await self._recovery.chains.of_later_runs(self._root, old), self._effects]

    async def _decide(self, parent: _Parent, old: ActionRecord, spec: bytes, order: str) -> Decision:
        is_trace = old.action_type == ActionType.TRACE
        variables = code_of(parent.spec).variables | plan_of(self._root.run_spec).variables
        if is_trace and variables.get(MODE_VARIABLE, "").strip().lower() == "off":
            return rule.decide(rule.Facts(request=f"its task has {MODE_VARIABLE}=off"))
        is_checked = self._reusable[old.name] < CHECKED_CALLS
        repetition = Repetition(
            old=old,
            new=old,
            spec=spec,
            order=order,
            effects=partial(self._effects_since, old) if self._observes and old.rerun != Rerun.KEPT_AFTER else None,
            moment=self._moment,
            other_callers=partial(self._other_callers, parent, only_own=is_trace),
            pickled=is_checked and await self._recovery.counterparts.has_pickle(old),
            check_outputs=is_checked,
        )
        return await self._recovery.review.decide(self._root, repetition)

    async def _other_callers(self, parent: _Parent | None, *, only_own: bool) -> str:
        while parent is not None:
            old = parent.call.origin
            new = old if old.parent else self._root
            if reason := await self._recovery.review.caller_change(self._root, old, new, parent.spec):
                return reason
            parent = None if only_own else parent.above
        return ""

    async def _calls_of(self, parent: _Call) -> list[_Call]:
        """The calls of the newest counterpart, then those that only older ones reached."""
        calls: dict[tuple[ActionType, str, int], _Call] = {}
        is_complete = False
        for index, counterpart in enumerate(parent.counterparts):
            numbers = Counter[str]()
            children = await self._records.children(origin_of(counterpart))
            origins = await self._records.database.read(partial(_origins, records=children))
            async for child in paced(sorted(children, key=end_of_wait)):
                numbers[child.name] += 1
                key = (child.action_type, child.name, numbers[child.name])
                if key in calls:
                    calls[key].counterparts.append(child)
                elif not is_complete:
                    calls[key] = _Call([child], origins.get(child.id, child), parent.counterparts[:index])
            is_complete |= counterpart.phase in wire.SUCCESS_PHASES
            if is_complete and not self._observes:
                break
        return list(calls.values())

    async def _notes(self, old: ActionRecord) -> list[str]:
        notes = []
        if self._reusable and await self._recovery.review.other_inputs(old, self._root):
            notes.append(
                f"the inputs differ from those of run {old.id.run}, so each call that gets new inputs will run, and so "
                "will those that wait for it"
            )
        if any(reason == PICKLE_CHANGED for _, reason, _, _ in self._run):
            notes.append("a task is pickled when it is called, so it is still reused if its own pickle has not changed")
        return [*notes, OUTSIDE_DATA] if self._reusable and not self._observes else notes


def _origins(c: Connection, records: list[ActionRecord]) -> dict[ActionId, ActionRecord]:
    """For the reused ones, the actions that computed their results, if those are still recorded."""
    return {each.id: origin for each in records if each.recovered_from and (origin := get_record(c, origin_of(each)))}


def _has_result(call: _Call) -> bool:
    """Whether it is a successful task whose origin is recorded."""
    is_task = call.old.action_type == ActionType.TASK
    return is_task and call.old.phase in wire.SUCCESS_PHASES and not call.origin.recovered_from


def _override(call: ActionRecord, decision: Decision) -> str:
    """The option that waives all the reasons to run the call."""
    own = decision.causes - decision.waivers - {Cause.ORDER}
    if own and own <= rule.UNCHANGED_CODE:
        return REUSE_UNCHANGED
    return f"--reuse {shlex.quote(call.name)}" if decision.causes <= rule.NAMED else ""
