"""`Recovery.traces`. The server decides each trace in `take_trace` instead."""

from __future__ import annotations

from typing import Any

import msgspec

from wingbeat._legacy.members import member_of
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.clock import now
from wingbeat.control.workflow.counterparts import result_of
from wingbeat.control.workflow.recovery import Recovery, _places
from wingbeat.control.workflow.recovery_plan import plan_of
from wingbeat.resources import ActionId, ActionPhase, ActionRecord, ActionType


@member_of(Recovery)
async def traces(self: Recovery, id: ActionId, where: str, run_spec: Any = None) -> list[ActionRecord]:
    """Records for the traces that succeeded below the namesakes of the action `id`. Their names derive from its
    name, so those of other counterparts are of no use. `run_spec` is needed before the run has a record."""
    if not (places := [each for each in _places(id, where) if each.action == id.action]):
        return []
    stored = (await self._root(id)).run_spec if run_spec is None else run_spec.SerializeToString()
    old = {each.id.action: each for place in reversed(places) for each in await self._records.children(place)}
    at = now()
    return [
        msgspec.structs.replace(
            record,
            id=id.run_id.action(name),
            phase=ActionPhase.RECOVERED,
            recovered_from=result_of(record),
            created_at=at,
            started_at=at,
            ended_at=at,
            updated_at=at,
        )
        for name, record in old.items()
        if record.action_type == ActionType.TRACE
        and record.phase in wire.SUCCESS_PHASES
        and record.output_uri
        and name not in plan_of(stored).forced
    ]
