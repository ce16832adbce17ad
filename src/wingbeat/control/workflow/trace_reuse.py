"""Which traces of an earlier run a recovery reuses."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from flyteidl2.task.common_pb2 import Outputs
from flyteidl2.task.task_definition_pb2 import TraceSpec
from msgspec.structs import replace

from wingbeat.control.data.specs import Specs
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.clock import now
from wingbeat.control.workflow.counterparts import result_of
from wingbeat.control.workflow.recovery_plan import plan_of
from wingbeat.control.workflow.staleness import Staleness
from wingbeat.database import Records
from wingbeat.resources import ActionId, ActionPhase, ActionRecord, ActionType
from wingbeat.storage import Storage

CHECKS_AT_ONCE = 32
NONE_BYTES = 1024
"""Outputs that are larger hold more than None."""
Loss = Callable[[ActionRecord], Awaitable[str]]
"""Why the outputs of an action are incomplete, or empty."""


class TraceReuse:
    """Decides from stored data alone which traces a task need not run again."""

    def __init__(self, records: Records, storage: Storage, staleness: Staleness, loss: Loss) -> None:
        self._records = records
        self._storage = storage
        self._specs = Specs(records)
        self._staleness = staleness
        self._loss = loss

    async def predict(self, root: ActionRecord, trace: ActionRecord, task_spec: bytes) -> str:
        """Why `trace` of an earlier run will run again even after the same history; empty if it need not.

        `root` is that of the recovery, and need not be stored. `task_spec` is the new one of the trace's task."""
        plan = plan_of(root.run_spec)
        if trace.phase not in wire.SUCCESS_PHASES:
            return f"it did not succeed in run {trace.id.run}"
        if trace.name in plan.rerun or trace.id.action in plan.forced:
            return "you asked for it"
        if trace.name not in plan.reuse and (reason := await self._staleness.of_trace(root, trace, task_spec)):
            return reason
        return await self._loss(trace) if trace.output_uri else ""

    async def kept(
        self, root: ActionRecord, task: ActionRecord, places: list[ActionId], spec: bytes, reasons: dict[str, str]
    ) -> list[ActionRecord]:
        """Records for the traces that `task` reuses from its counterparts. Adds to `reasons` why the others run."""
        places = [each for each in places if each.action == task.id.action]
        old = {each.id.action: each for place in reversed(places) for each in await self._records.children(place)}
        traces = [each for each in old.values() if each.action_type == ActionType.TRACE and each.output_uri]
        slots, at = asyncio.Semaphore(CHECKS_AT_ONCE), now()

        async def is_kept(trace: ActionRecord) -> bool:
            async with slots:
                reason = await self.predict(root, trace, spec)
                if not reason and await self._returned_none(trace):
                    reason = "it returned None"
            if reason:
                reasons[trace.name] = reason
            return not reason

        return [
            replace(
                trace,
                id=task.id.run_id.action(trace.id.action),
                phase=ActionPhase.RECOVERED,
                recovered_from=result_of(trace),
                created_at=at,
                started_at=at,
                ended_at=at,
                updated_at=at,
            )
            for trace, kept in zip(traces, await asyncio.gather(*map(is_kept, traces)), strict=True)
            if kept
        ]

    async def _returned_none(self, trace: ActionRecord) -> bool:
        """The SDK takes that for a trace without a record, and runs it again."""
        variables = TraceSpec.FromString(await self._specs.of(trace)).interface.outputs.variables
        if len(variables) != 1 or not variables[0].value.type.HasField("union_type"):
            return False
        try:
            literals = Outputs.FromString(await self._storage.get(trace.output_uri, limit=NONE_BYTES)).literals
        except ValueError:
            return False
        return all(each.value.scalar.union.value.scalar.HasField("none_type") for each in literals)
