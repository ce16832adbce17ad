"""Records where a task's replay differs from its earlier launch, as the task reports it."""

from __future__ import annotations

import contextlib

import msgspec

from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.names import missing_action
from wingbeat.database import Connection, Database, apply_events, get_record
from wingbeat.execution.credentials import redact
from wingbeat.resources import ROOT_ACTION, ActionEvent, ActionId, ActionPhase, ActionRecord, Reason
from wingbeat.resources.event_data import ReplayDifference
from wingbeat.sdk.replay.contract import DIFFERENCE_KEY

LONGEST = 2000
"""Characters of a message."""


class Report(msgspec.Struct, frozen=True):
    attempt: int
    message: str


class _State(msgspec.Struct, frozen=True, rename={"report": DIFFERENCE_KEY}):
    report: Report


def report_in(state: str) -> Report | None:
    """None for any other state of `StateService.Put`."""
    with contextlib.suppress(msgspec.MsgspecError):
        return msgspec.json.decode(state, type=_State).report
    return None


async def record_difference(db: Database, id: ActionId, report: Report) -> None:
    """On the action and on the root of its run, where people look first. Raises Missing."""
    text = redact("".join(each if each.isprintable() else " " for each in report.message[:LONGEST]))

    def job(c: Connection) -> bool:
        if (action := get_record(c, id)) is None:
            return False
        _warn(c, action, min(max(report.attempt, 1), action.attempts), text)
        if id.action != ROOT_ACTION and (root := get_record(c, id.run_id.action(ROOT_ACTION))):
            _warn(c, root, root.attempts, f"in action {id.action}: {text}")
        return True

    if not await db.write(job):
        raise missing_action(id)


def _warn(c: Connection, record: ActionRecord, attempt: int, text: str) -> None:
    """Every attempt has been queued, so the event changes no phase."""
    reason = Reason(text, at := now(), warning=True, data=ReplayDifference())
    event = ActionEvent(id=record.id, attempt=attempt or 1, phase=ActionPhase.QUEUED, occurred_at=at, reasons=(reason,))
    apply_events(c, [event], wait_reason=record.wait_reason)
