"""Whether the answer to a condition of an earlier run still counts in a recovery."""

from __future__ import annotations

import contextlib
from collections import OrderedDict
from collections.abc import Awaitable, Callable

from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.task.run_pb2 import RunSpec
from msgspec.structs import astuple

from wingbeat.control.workflow.staleness import Staleness, origin_of
from wingbeat.database import Connection, RecordNotFound, Records
from wingbeat.database.times import to_micros
from wingbeat.resources import ActionId, ActionRecord, ActionType

WouldRun = Callable[[ActionRecord, ActionRecord, ActionRecord], Awaitable[bool]]
"""Given the new root, a task's call in an earlier run, and the new caller: whether that call would not be reused."""

_REMEMBERED = 20_000
_NOT_RECORDED = "the run in which it was answered is no longer recorded"
_CHILDREN = "FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ? AND parent = ?"
_RESULT = "(CASE WHEN recovered_from = '' THEN run || '/' || name ELSE recovered_from END)"
# A trace's `ended_at` is from the clock of its task. Its record is written when it has ended.
_END = f"(CASE WHEN action_type = {ActionType.TRACE.value} THEN updated_at ELSE ended_at END)"
_IS_CONDITION = f"action_type = {ActionType.CONDITION.value}"


class Answers:
    """A person answers in view of all that has happened, so an answer counts only after the same history.

    The history of a question is the own code and the inputs of its task and of the tasks above, and the results of
    their earlier calls. A result is the same only if it is the very one that the earlier run had; equal values do not
    suffice. A reused task stands for the answers below it, so the same rule applies to it. Every verdict follows from
    stored data, and a history that cannot be read counts as another one.
    """

    def __init__(self, records: Records, staleness: Staleness, would_run: WouldRun) -> None:
        self._records = records
        self._staleness = staleness
        self._would_run = would_run
        self._predictions: OrderedDict[str, bool] = OrderedDict()
        """Of `would_run`, which each of a task's many open questions would ask for the same calls."""

    async def why_void(self, root: ActionRecord, record: ActionRecord, counterpart: ActionRecord) -> str:
        """`record` is a new condition, or a new task whose counterpart has one below it. Empty if the answers count."""
        with contextlib.suppress(RecordNotFound):
            origin = await self._records.get(origin_of(counterpart))
            # A reused trace is stored before its task starts, so only the latest run tells whether it came first.
            reason = await self._other_history(root, record, counterpart, traces=True)
            if not reason and origin.id != counterpart.id:
                reason = await self._other_history(root, record, origin, traces=False)
            if not reason and record.action_type == ActionType.CONDITION:
                reason = await self._pending_call(root, record, origin)
            if not reason and (run := await self._records.database.read(lambda c: _started_run(c, root))):
                reason = f"run {run} was started before it"
            return reason
        return _NOT_RECORDED

    async def _other_history(self, root: ActionRecord, new: ActionRecord, old: ActionRecord, *, traces: bool) -> str:
        """Compares the callers of both actions, up to the roots."""
        answered_at, visited = old.ended_at or old.created_at, set()
        while new.parent and old.parent and new.id not in visited:  # A task chooses its children's parent.
            visited.add(new.id)
            caller, old_caller = await self._records.get(_parent_of(new)), await self._records.get(_parent_of(old))
            if reason := await self._staleness.of_caller(root, old_caller, caller, answered_at):
                return reason
            if name := await self._repeated_call(new, old, traces=traces):
                return f"`{name}` ran again before it"
            new, old = caller, old_caller
        return ""

    async def _repeated_call(self, new: ActionRecord, old: ActionRecord, *, traces: bool) -> str:
        """A call before `new` whose result the parent of `old` did not have.

        Before a question, a task that is still running counts too, because its result may be there before the answer.
        Before a task it does not: the two are parallel branches."""
        earlier = f"{_END} <= ?"
        if new.action_type == ActionType.CONDITION:
            earlier = f"({earlier} OR NOT {_IS_CONDITION})"
        if not traces:
            earlier += f" AND action_type <> {ActionType.TRACE.value}"
        sql = (
            f"SELECT display_name {_CHILDREN} AND name <> ? AND {earlier} "
            f"AND recovered_from NOT IN (SELECT {_RESULT} {_CHILDREN}) ORDER BY created_at LIMIT 1"
        )
        values = (*astuple(_parent_of(new)), new.id.action, to_micros(new.created_at), *astuple(_parent_of(old)))
        rows = await self._records.database.read(lambda c: c.query(sql, values))
        return str(rows[0][0]) if rows else ""

    async def _pending_call(self, root: ActionRecord, condition: ActionRecord, origin: ActionRecord) -> str:
        """A task can make calls between a question and its answer. They have yet to come, so they are predicted."""
        sql = (
            f"SELECT name {_CHILDREN} AND NOT {_IS_CONDITION} AND {_END} <= ? "
            f"AND {_RESULT} NOT IN (SELECT recovered_from {_CHILDREN}) ORDER BY created_at"
        )
        answered_at = to_micros(origin.ended_at or origin.created_at)
        values = (*astuple(_parent_of(origin)), answered_at, *astuple(_parent_of(condition)))
        caller = await self._records.get(_parent_of(condition))
        for (name,) in await self._records.database.read(lambda c: c.query(sql, values)):
            id = origin.id.run_id.action(name)
            if await self._runs_again(root, id, caller):
                return f"`{(await self._records.get(id)).name}` had ended before the answer, and is not reused"
        return ""

    async def _runs_again(self, root: ActionRecord, id: ActionId, caller: ActionRecord) -> bool:
        key = f"{caller.id} {caller.created_at} {id}"
        if key not in self._predictions:
            call = await self._records.get(id)
            # A trace that can be reused has its record already.
            self._predictions[key] = call.action_type == ActionType.TRACE or await self._would_run(root, call, caller)
            if len(self._predictions) > _REMEMBERED:
                self._predictions.popitem(last=False)
        return self._predictions[key]


def _started_run(c: Connection, root: ActionRecord) -> str:
    """A run that a task of the run `root` has started. A recovery never reuses one."""
    id = root.id
    rows = c.query(
        "SELECT run, run_spec FROM actions WHERE org = ? AND project = ? AND domain = ? AND parent = '' "
        "AND created_at >= ?",
        (id.org, id.project, id.domain, to_micros(root.created_at)),
    )
    for run, run_spec in rows:
        relation = RunSpec.FromString(bytes(run_spec)).relation
        if relation.relation_type == RelationType.RELATION_TYPE_SPAWN and relation.related_to.name == id.run:
            return str(run)
    return ""


def _parent_of(record: ActionRecord) -> ActionId:
    return record.id.run_id.action(record.parent)
