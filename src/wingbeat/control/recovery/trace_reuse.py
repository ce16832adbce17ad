"""Which traces of an earlier run a recovery reuses.

A trace shares its task's process and folder, so it is reused only after the same history. That is known only when the
task calls it: its replay hooks then ask for an offer, and accept or decline it (see sdk/replay/reuse.py).
"""

from __future__ import annotations

import contextlib
from functools import partial

import msgspec
from msgspec.structs import astuple, replace

from wingbeat.control.data.specs import Specs
from wingbeat.control.recovery.counterparts import Counterparts, Match, result_of
from wingbeat.control.recovery.input_digests import InputDigests, exact
from wingbeat.control.recovery.options import plan_of
from wingbeat.control.recovery.order import Order, Position, moment_of
from wingbeat.control.recovery.provenance import Provenances, origin_of, parent_of
from wingbeat.control.recovery.review import Repetition, Review
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.errors import CLIENT, InvalidRequest
from wingbeat.control.rpc.names import check_action_name
from wingbeat.database import Connection, Records, get_record, insert_record
from wingbeat.database.run_facts import Fact, add_fact
from wingbeat.execution.credentials import redact
from wingbeat.resources import ActionId, ActionPhase, ActionRecord, ActionType, RunId, TaskAction
from wingbeat.resources.records import Rerun
from wingbeat.resources.taskaction import ANNOTATION_RECOVER_AFTER
from wingbeat.sdk.filesystem.walker import printable
from wingbeat.sdk.replay.contract import REUSE_KEY
from wingbeat.storage import Storage

NOT_ASKED = "its task has no replay hooks, or it was called inside another trace"


class ReuseRequest(msgspec.Struct, frozen=True):
    """From a task, about one of its calls. It asks for an offer, unless it accepts or declines one."""

    action: str
    name: str
    group: str = ""
    position: Position | None = None
    declined: str = ""
    """The reason."""
    accepted: str = ""
    """The offer's source. The next two fields go with it."""
    doubt: str = ""
    kept: Rerun = Rerun.NONE
    is_question: bool = False
    """It only announces the task's first condition, which shows that the task has the hooks."""


class _State(msgspec.Struct, frozen=True, rename={"request": REUSE_KEY}):
    request: ReuseRequest


class TraceOffer(msgspec.Struct, frozen=True):
    source: str
    """The trace's counterpart, as `RUN/ACTION`."""
    folder: str
    """Where the task of that one has its journal."""
    requested: bool
    """Whether to reuse it despite any doubt."""
    doubt: str = ""
    kept: Rerun = Rerun.NONE
    rerun: frozenset[str] = frozenset()


class TraceDecision(msgspec.Struct, frozen=True):
    """The `reply` is for the task, and the texts are for the events of the run."""

    reply: TraceOffer | bool = False
    reason: str = ""
    """Why the trace runs."""
    warning: str = ""


def request_in(state: str) -> ReuseRequest | None:
    """None for any other state of `StateService.Put`."""
    with contextlib.suppress(msgspec.MsgspecError):
        request = msgspec.json.decode(state, type=_State).request
        texts = {key: printable(redact(getattr(request, key))) for key in ("name", "declined", "doubt")}
        return replace(request, position=request.position and request.position.cleaned(), **texts)
    return None


class TraceReuse:
    """A trace is recorded as RECOVERED only once its task has accepted the result, so a task without the hooks reuses
    none. Any request may be repeated, also with another replica. `root` is the root action of the recovery."""

    def __init__(
        self, records: Records, storage: Storage, provenances: Provenances, review: Review, order: Order
    ) -> None:
        self._records = records
        self._specs = Specs(records)
        self._digests = InputDigests(storage)
        self._counterparts = Counterparts(records, storage)
        self._provenances = provenances
        self._review = review
        self._order = order

    async def decide(
        self, root: ActionRecord, task: TaskAction, places: list[ActionId], request: ReuseRequest
    ) -> TraceDecision:
        """`places` are the counterparts of `task`, newest first. Raises InvalidRequest."""
        check_action_name(request.action)
        if request.is_question:
            await self._records.database.write(
                lambda c: add_fact(c, task.id.run_id, Fact.ASKS_AGAIN, task.id.action, "")
            )
            return TraceDecision()
        if request.declined:
            return TraceDecision(reason=request.declined)
        id = task.id.run_id.action(request.action)
        if (known := await self._get(id)) is not None:
            return await self._repeat(known, request)
        at = now()
        trace = ActionRecord(
            id=id,
            parent=task.id.action,
            group=printable(request.group),
            action_type=ActionType.TRACE,
            name=request.name,
            created_at=at,
            updated_at=at,
            input_uri=f"{task.spec.run_output_base.rstrip('/')}/{id.action}/inputs.pb",
            run_output_base=task.spec.run_output_base,
            waited_for=request.position.waited_for if request.position else None,
        )
        if request.position is None:
            return TraceDecision(reason=NOT_ASKED)
        if request.accepted:
            return await self._accept(trace, places, request)
        was_called = False
        for index, place in enumerate(places):
            match = await self._find(root, trace, place)
            if match.earlier is not None:
                return await self._offer(root, task, trace, request.position, match.earlier, places[:index])
            was_called |= match.was_called
        return TraceDecision(reason="its inputs are new" if was_called else f"run {places[0].run} did not call it")

    async def _repeat(self, known: ActionRecord, request: ReuseRequest) -> TraceDecision:
        """The task has lost the reply, or its journal."""
        if known.phase != ActionPhase.RECOVERED:
            return TraceDecision()
        if request.accepted:
            return TraceDecision(reply=True)
        origin = await self._get(origin_of(known)) or known
        return TraceDecision(TraceOffer(known.recovered_from, self._folder_of(origin), requested=True))

    async def _find(self, root: ActionRecord, trace: ActionRecord, place: ActionId) -> Match:
        claimed: set[str] = set()
        while True:
            match = await self._counterparts.find(trace, place, f"{root.id} {root.created_at} {trace.parent}", claimed)
            if match.earlier is None or not await self._is_claimed(trace.id.run_id, result_of(match.earlier)):
                return match
            claimed.add(result_of(match.earlier))

    async def _is_claimed(self, run: RunId, result: str) -> bool:
        sql = (
            "SELECT 1 FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ? "
            "AND recovered_from = ? AND recovered_from <> ''"
        )
        return bool(await self._records.database.read(lambda c: c.query(sql, (*astuple(run), result))))

    async def _offer(
        self,
        root: ActionRecord,
        task: TaskAction,
        trace: ActionRecord,
        position: Position,
        old: ActionRecord,
        skipped: list[ActionId],
    ) -> TraceDecision:
        caller = await self._records.get(task.id)
        order = task.metadata.annotations.get(ANNOTATION_RECOVER_AFTER, "")
        if not order:
            caller_change = partial(self._review.caller_change, root)
            order = (await self._order.of_call(trace, position, old, skipped, caller_change)).text
        call = Repetition(
            old=old,
            new=trace,
            spec=await self._specs.of(caller),
            order=order,
            moment=moment_of(task, trace, position),
            other_callers=partial(self._other_code, root, caller, trace, old),
        )
        decision = await self._review.decide(root, call)
        if decision.reason:
            return TraceDecision(reason=decision.reason.text)
        plan = plan_of(root.run_spec)
        doubt = decision.reasons[0].text if decision.reasons else ""
        source = f"{old.id.run}/{old.id.action}"
        return TraceDecision(
            TraceOffer(source, self._folder_of(old), old.name in plan.reuse, doubt, decision.kept, plan.rerun)
        )

    async def _other_code(self, root: ActionRecord, task: ActionRecord, trace: ActionRecord, old: ActionRecord) -> str:
        origin = await self._records.get(origin_of(old))
        if change := await self._review.caller_change(root, await self._records.get(parent_of(origin)), task):
            return change
        return "its function changed" if await self._has_other_body(trace, old) else ""

    async def _has_other_body(self, trace: ActionRecord, old: ActionRecord) -> bool:
        """The SDK names a trace after its text, which tells of an edit even outside the bundle."""
        if trace.id.action == old.id.action or (trace.parent, trace.group) != (old.parent, old.group):
            return False
        ours, theirs = await self._digests.read(trace.input_uri), await self._digests.read(old.input_uri)
        return ours is None or theirs is None or exact(ours) == exact(theirs)

    async def _accept(self, trace: ActionRecord, places: list[ActionId], request: ReuseRequest) -> TraceDecision:
        run, _, action = request.accepted.partition("/")
        old = await self._get(replace(trace.id, run=run, action=action))
        if old is None or old.action_type != ActionType.TRACE or parent_of(old) not in places:
            raise InvalidRequest(f"trace {trace.id} accepts a result that was not offered; {CLIENT}")
        trace.phase, trace.recovered_from, trace.output_uri = ActionPhase.RECOVERED, result_of(old), old.output_uri
        trace.started_at = trace.ended_at = trace.created_at
        if request.doubt:
            trace.rerun = max(request.kept, Rerun.KEPT_AFTER) if request.kept else Rerun.KEPT
        spec = await self._specs.of(old)

        def job(c: Connection) -> bool:
            return insert_record(c, trace, spec) or get_record(c, trace.id) is not None

        if not await self._records.database.write(job):
            return TraceDecision(reason="an equal call has reused its result")
        warning = request.doubt and f"`{request.name}` was reused as you asked, although {request.doubt}"
        return TraceDecision(reply=True, warning=warning)

    def _folder_of(self, trace: ActionRecord) -> str:
        return self._provenances.observations.folder_of(parent_of(trace), trace.run_output_base)

    async def _get(self, id: ActionId) -> ActionRecord | None:
        return await self._records.database.read(lambda c: get_record(c, id))
