"""Whether a call in a recovery has waited for one that ran again.

A call that runs may change anything, such as a table, whatever it returns. So the calls that waited for it run too,
with all that they call. A parent's replay hooks say what each call waited for; see sdk/replay/order.py.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import enum
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import astuple, replace

from wingbeat.control.recovery.provenance import origin_of, parent_of
from wingbeat.database import Connection, Records, get_record
from wingbeat.database.run_facts import Fact, facts_of
from wingbeat.execution.credentials import redact
from wingbeat.resources import ActionId, ActionRecord, ActionType, TaskAction
from wingbeat.resources.records import Rerun
from wingbeat.sdk.filesystem.walker import printable
from wingbeat.sdk.replay.contract import ANY_FILE

CallerChange = Callable[[ActionRecord, ActionRecord], Awaitable[str]]
"""How a new task differs from an earlier one, apart from their calls. Empty if it does not."""

_LENGTH = 300
_RERUNS = (  # The first test of `rerun` selects the index.
    "SELECT display_name FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ? AND parent = ? "
    f"AND rerun > 0 AND rerun <= {Rerun.RAN_AFTER:d} AND {{}} ORDER BY revision LIMIT 1"
)
_HAS_ENDED = "ended_at IS NOT NULL"
_MAY_END_FIRST = f"({_HAS_ENDED} OR action_type <> {ActionType.CONDITION:d})"


class Position(msgspec.Struct, frozen=True):
    """What a parent's hooks say about one of its calls. A replay of the parent says the same."""

    moment: str = ""
    """Equal for calls between which the parent received no result."""
    previous: str = ""
    """The action that it follows by the code, and not by chance."""
    waited_for: str = ""
    """The same, or after ALL_UP_TO the last of all the results that it has waited for. A plan predicts with it."""
    rerun: str = ""
    """The name of the first call that the parent had waited for, and that was not reused."""
    replaced: str = ""
    """A file outside its own folders that the parent had written, or ANY_FILE."""
    destroyed: str = ""
    """Such a file whose earlier content is gone. That may be the work of an earlier call."""

    def cleaned(self) -> Position:
        return Position(*(printable(redact(text[:_LENGTH])) for text in astuple(self)))


class Doubt(enum.IntEnum):
    """What the fact `order` rests on. Observation can dispel the first two. The numbers are stored."""

    NONE = 0
    RERUN = 1
    """A call has run since."""
    REORDERED = 2
    """A call that was reused may now come before it."""
    PARENT = 3
    """Its parent has changed files, or the user has overruled the order."""


class Waited(NamedTuple):
    """The fact `order`, with the gravest of its doubts."""

    text: str = ""
    doubt: Doubt = Doubt.NONE

    def also(self, other: Waited) -> Waited:
        return Waited(self.text or other.text, max(self.doubt, other.doubt))


def position_in(text: str) -> Position | None:
    with contextlib.suppress(msgspec.MsgspecError):
        return msgspec.json.decode(text, type=Position).cleaned()
    return None


def moment_of(parent: TaskAction, call: ActionRecord, position: Position | None) -> str:
    """See `FileVersions.of`."""
    return f"{parent.metadata.uid} {position.moment if position else call.created_at}"


def follows(name: str) -> str:
    """The fact for the rule, in a recovery and in its plan."""
    return name and f"it waits for `{name}`, which runs again"


def called_since(newer: ActionRecord) -> str:
    """The fact for an older counterpart."""
    return f"run {newer.id.run} has called it since"


def end_of(call: ActionRecord) -> dt.datetime:
    if call.action_type == ActionType.TRACE:  # Its `ended_at` is from the clock of its task.
        return call.updated_at or call.created_at
    return call.ended_at or call.created_at


class Order:
    """Gives the fact `order` of the rule, from stored records and the call's position alone."""

    def __init__(self, records: Records) -> None:
        self._records = records

    async def of_call(
        self,
        new: ActionRecord,
        position: Position | None,
        old: ActionRecord,
        skipped: Sequence[ActionId],
        caller_change: CallerChange,
        *,
        thorough: bool = False,
    ) -> Waited:
        """`new` repeats `old`. `skipped` are the parents in later runs than that of `old` that did not call it. Unless
        it is `thorough`, the first doubt is taken for the gravest."""
        if position is None:
            rerun = await self._records.database.read(lambda c: _rerun_before(c, new))
        else:
            rerun = position.rerun
        reason = follows(rerun) or await self.in_earlier_runs(old, skipped)
        is_overruled = old.rerun == Rerun.KEPT_AFTER
        found = Waited(reason, Doubt.RERUN if thorough and not is_overruled else Doubt.PARENT) if reason else Waited()
        if position is None or found.doubt is Doubt.PARENT:
            return found
        if position.destroyed:
            return found.also(Waited(f"its parent has changed or removed {position.destroyed}", Doubt.PARENT))
        if not (position.previous or position.replaced):
            return found
        reason = await self._of_changed_parent(new, position, old, caller_change)
        return found.also(Waited(reason, Doubt.PARENT if position.replaced else Doubt.REORDERED)) if reason else found

    async def in_earlier_runs(self, old: ActionRecord, skipped: Sequence[ActionId]) -> str:
        """A recovery may have run a call again, and then reused `old` by request, or failed before it reached it."""
        run = old.id.run if old.rerun == Rerun.KEPT_AFTER else ""
        if not run and skipped:
            run = await self._records.database.read(lambda c: next((x.run for x in skipped if _had_rerun(c, x)), ""))
        return run and f"a call before it ran again in run {run}"

    async def _of_changed_parent(
        self, new: ActionRecord, position: Position, old: ActionRecord, caller_change: CallerChange
    ) -> str:
        """A parent with other code or inputs may prepare other files for its calls, or make them in another order."""
        found = await self._records.database.read(lambda c: _doubt(c, new, position, old))
        return found[0] if found and await caller_change(found[1], found[2]) else ""


def _rerun_before(c: Connection, call: ActionRecord) -> str:
    """Without a position, a call has waited for all that had ended. An answer can also follow what is still running."""
    condition = _MAY_END_FIRST if call.action_type == ActionType.CONDITION else _HAS_ENDED
    for (name,) in c.query(_RERUNS.format(condition), astuple(parent_of(call))):
        return str(name)
    return "flyte.run" if facts_of(c, call.id.run_id, Fact.STARTED_RUN) else ""


def _had_rerun(c: Connection, parent: ActionId) -> bool:
    record = get_record(c, parent)
    return record is None or record.rerun == Rerun.RAN_AFTER or bool(c.query(_RERUNS.format("TRUE"), astuple(parent)))


def _doubt(
    c: Connection, new: ActionRecord, position: Position, old: ActionRecord
) -> tuple[str, ActionRecord, ActionRecord] | None:
    """What speaks against the call's reuse if its parent has changed, with the earlier parent and the new one."""
    origin = get_record(c, origin_of(old)) if old.recovered_from else old
    if origin is None:
        return None
    if position.replaced == ANY_FILE:
        doubt = "its parent has changed, and has run a program that may have written its files"
    elif position.replaced:
        doubt = f"its parent has changed, and has written {position.replaced}"
    else:
        previous = get_record(c, replace(new.id, action=position.previous))
        theirs = get_record(c, origin_of(previous)) if previous else None
        if theirs is None or end_of(theirs) <= end_of_wait(origin):
            return None
        doubt = f"it now waits for `{theirs.name}`, which had not ended before it"
    before, after = get_record(c, parent_of(origin)), get_record(c, parent_of(new))
    return (doubt, before, after) if before and after else None


def end_of_wait(call: ActionRecord) -> dt.datetime:
    """By the server's clock, a time at which all that the call had waited for had ended."""
    return end_of(call) if call.action_type == ActionType.TRACE else call.created_at
