"""The limits of runs (`max_action_concurrency`) and of queues, for plugins whose actions are no processes here.

Who has its turn is known from what its attempt has written down, so a restart changes nothing: an engine first takes in
all who have one (`resume`), and only then gives new ones.
"""

from __future__ import annotations

from typing import Any

import msgspec

from wingbeat.execution import TaskExecutionContext
from wingbeat.execution.flyte_state import read_kubernetes_state
from wingbeat.execution.gob import BadGob
from wingbeat.plugins.protocol import Plugin, Transition
from wingbeat.plugins.state import Current
from wingbeat.resources import PluginPhase
from wingbeat.scheduling.slots import ConcurrencySlots as Turns
from wingbeat.scheduling.slots import SlotRequest as Turn

_WAITS = "waits_for_turn"
_CAME = "has_turn"
"""In the state of an attempt that its plugin has not been asked about yet."""
_ENDS = (PluginPhase.SUCCESS, PluginPhase.RETRYABLE_FAILURE, PluginPhase.PERMANENT_FAILURE, PluginPhase.ABORTED)


class InTurn:
    """Calls a plugin for an attempt once it is that one's turn. Plugins that launch a process for each attempt need
    none of it: `Machine.launch` keeps to the same limits, and they would wait for themselves."""

    def __init__(self, plugin: Plugin, turns: Turns, *, noted: bool = False) -> None:
        """With `noted` a turn is written down before the plugin is called: for one that launches in its first call,
        which a crash may leave without a state."""
        # Whoever looks at this one from outside sees no `migrate` of the plugin's.
        self._plugin = Current(plugin)
        self._turns: Any = turns  # It has the released methods, which `_legacy.members` adds.
        self._noted = noted
        self.id = plugin.id
        self.state_version = plugin.state_version

    @property
    def task_types(self) -> tuple[str, ...]:
        return self._plugin.task_types

    @property
    def lookahead(self) -> int:
        return self._plugin.lookahead

    def resume(self, context: TaskExecutionContext) -> None:
        if _had_turn(context):
            self._turns.ask(_turn(context), had=True)
        self._plugin.resume(_seen(context))

    async def handle(self, context: TaskExecutionContext) -> Transition:
        turn = _turn(context)
        had = _had_turn(context)
        if reason := self._turns.ask(turn, had=had):
            return Transition(
                phase=PluginPhase.WAITING_FOR_RESOURCES, reason=reason, state={"v": self.state_version, _WAITS: True}
            )
        if self._noted and not had and self._turns.limits(turn):
            return Transition(phase=PluginPhase.QUEUED, state={"v": self.state_version, _CAME: True}, again=True)
        try:
            transition = await self._plugin.handle(_seen(context))
        except BaseException:
            self._turns.leave(turn.token)
            raise
        if transition.phase in _ENDS:
            # Nobody finalizes an attempt that has never had a state.
            self._turns.leave(turn.token)
        return transition

    async def abort(self, context: TaskExecutionContext) -> None:
        await self._plugin.abort(_seen(context))

    async def finalize(self, context: TaskExecutionContext) -> None:
        self._turns.leave(_turn(context).token)
        await self._plugin.finalize(_seen(context))


def _turn(context: TaskExecutionContext) -> Turn:
    return Turn(
        token=f"{context.id}/{context.attempt}/{context.generation}",
        action=context.id,
        depth=context.depth,
        queue=context.queue,
        run_limit=context.run_limit,
        user=context.user,
    )


def _had_turn(context: TaskExecutionContext) -> bool:
    """Whether the attempt was begun, by us or by Flyte's executor, which knows no limits."""
    if context.state is not None:
        return _WAITS not in context.state
    try:
        return read_kubernetes_state(context.action.status.plugin_state).started
    except BadGob:
        return True


def _seen(context: TaskExecutionContext) -> TaskExecutionContext:
    """As the plugin sees it: without a state until its first call."""
    new = context.state is not None and not {_WAITS, _CAME}.isdisjoint(context.state)
    return msgspec.structs.replace(context, state=None) if new else context
