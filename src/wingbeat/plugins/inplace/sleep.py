"""`core-sleep` (the SDK's `flyte.extras.Sleep`): an action that only takes time."""

from __future__ import annotations

import datetime as dt

from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins.base import BasePlugin
from wingbeat.plugins.inplace.inputs import read_inputs, succeed
from wingbeat.plugins.protocol import PermanentPluginError, Transition
from wingbeat.resources import PluginPhase
from wingbeat.storage import Storage


class SleepPlugin(BasePlugin):
    """The state is the moment at which it wakes, so that a restart of the server does not make it sleep again."""

    id = "core-sleep"
    task_types: tuple[str, ...] = ("core-sleep",)

    def __init__(self, storage: Storage) -> None:
        self._storage = storage

    async def handle(self, context: TaskExecutionContext) -> Transition:
        state = context.state
        if state is None:
            until = context.now + await self._duration(context)
            state = {"v": self.state_version, "until": until.isoformat()}
        else:
            until = dt.datetime.fromisoformat(state["until"])
        if context.now >= until:
            return await succeed(self._storage, context, {})
        return Transition(
            phase=PluginPhase.RUNNING,
            reason=f"sleeping until {until:%H:%M:%S} UTC",
            state=state,
            check_after=(until - context.now).total_seconds(),
        )

    async def _duration(self, context: TaskExecutionContext) -> dt.timedelta:
        inputs = await read_inputs(self._storage, context)
        durations = [
            value.scalar.primitive.duration
            for value in inputs.values()
            if value.scalar.primitive.WhichOneof("value") == "duration"
        ]
        if len(durations) != 1 or len(inputs) != 1:
            raise PermanentPluginError(
                "BadTaskSpecification",
                f"a sleep task takes one input, a datetime.timedelta; {context.id} has: {', '.join(inputs) or 'none'}",
            )
        return dt.timedelta(seconds=durations[0].seconds, microseconds=durations[0].nanos / 1000)
