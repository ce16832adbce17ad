"""Who or what changed a trigger, as its revisions tell."""

from __future__ import annotations

import datetime as dt
from typing import Literal

import msgspec
from flyteidl2.trigger.trigger_definition_pb2 import TriggerDetails, TriggerRevisionAction

from wingbeat.control.deployments.triggers import KEY, Key
from wingbeat.database import Connection
from wingbeat.database.times import from_micros

Change = Literal["deployment", "switch", "overlap", "deletion"]
_SWITCHES = (
    TriggerRevisionAction.TRIGGER_REVISION_ACTION_ACTIVATE,
    TriggerRevisionAction.TRIGGER_REVISION_ACTION_DEACTIVATE,
)


class TriggerChange(msgspec.Struct, frozen=True):
    """`active` is the state afterwards, and `switched` whether that differs from the state before."""

    revision: int
    at: dt.datetime
    change: Change
    by: str
    version: str
    active: bool
    switched: bool


def trigger_changes(c: Connection, key: Key, limit: int) -> list[TriggerChange]:
    """The newest `limit` changes, and the last switch by hand even if it is older. Newest first."""
    select = f"SELECT revision, change, created_at, details FROM trigger_revisions WHERE {KEY}"
    rows = c.query(f"{select} ORDER BY revision DESC LIMIT ?", (*key, limit + 1))
    shown = rows[:limit]
    if not any(row[1] in _SWITCHES for row in shown):
        shown += c.query(f"{select} AND change IN (?, ?) ORDER BY revision DESC LIMIT 1", (*key, *_SWITCHES))
    details = {row[0]: TriggerDetails.FromString(bytes(row[3])) for row in rows + shown}
    changes = []
    for revision, action, at, _ in shown:
        after, before = details[revision], details.get(revision - 1, TriggerDetails())
        change, active = _change(action, before, after), after.spec.active
        by, switched = after.metadata.updated_by.user.id.subject, change == "switch" or active != before.spec.active
        changes.append(TriggerChange(revision, from_micros(at), change, by, after.spec.task_version, active, switched))
    return changes


def _change(action: int, before: TriggerDetails, after: TriggerDetails) -> Change:
    if action in _SWITCHES:
        return "switch"
    if action == TriggerRevisionAction.TRIGGER_REVISION_ACTION_DELETE:
        return "deletion"
    # Flyte has no action for a change of the overlap policy, so that is stored as a deployment.
    return "overlap" if before.status.deployed_at == after.status.deployed_at else "deployment"
