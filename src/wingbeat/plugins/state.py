"""States that outlive the version of the plugin that wrote them.

Every state says its version as `v` (1 where it says none). A plugin that changes what it keeps raises its
`state_version` and gets a method `migrate(state, version)`, which makes the next version of a state of `version`. It
then never sees an old one. A state of a newer version than the plugin is not guessed at: the attempt waits for the
version that wrote it.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Any, Protocol, runtime_checkable

import msgspec

from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins.protocol import Plugin, Transition
from wingbeat.resources import PluginPhase

RECHECK_SECONDS = 30.0


@runtime_checkable
class Migrating(Protocol):
    def migrate(self, state: dict[str, Any], version: int) -> dict[str, Any]:
        """The state of `version` as that of `version + 1`. Pure."""


class NewerState(Exception):
    """Written by a newer version of the plugin."""


def current_state(plugin: Plugin, state: dict[str, Any] | None) -> dict[str, Any] | None:
    """`state` in the plugin's own version. Raises NewerState."""
    if state is None:
        return None
    version = int(state.get("v", 1))
    if version > plugin.state_version:
        raise NewerState(
            f"the state of this attempt was written by a newer version of the plugin {plugin.id} (state version "
            f"{version}, this one supports {plugin.state_version}); run the newer version"
        )
    while version < plugin.state_version and isinstance(plugin, Migrating):
        state = {**plugin.migrate(state, version), "v": version + 1}
        version += 1
    return state


class Current:
    """A plugin that only sees states of its own version."""

    def __init__(self, plugin: Plugin) -> None:
        self.plugin = plugin
        self.id = plugin.id
        self.state_version = plugin.state_version
        self.uses_machine: bool = getattr(plugin, "uses_machine", False)
        self.names_capacities = hasattr(plugin, "capacities") or hasattr(plugin, "lasting_capacities")

    @property
    def task_types(self) -> tuple[str, ...]:
        return self.plugin.task_types

    @property
    def lookahead(self) -> int:
        return getattr(self.plugin, "lookahead", 0)

    @property
    def resume(self) -> Callable[[TaskExecutionContext], None] | None:
        return getattr(self.plugin, "resume", None)

    def capacities(self, context: TaskExecutionContext) -> tuple[Hashable, ...]:
        return tuple(hook(context)) if (hook := getattr(self.plugin, "capacities", None)) else ()

    def lasting_capacities(self, context: TaskExecutionContext) -> tuple[Hashable, ...]:
        return tuple(hook(context)) if (hook := getattr(self.plugin, "lasting_capacities", None)) else ()

    def _seen(self, context: TaskExecutionContext) -> TaskExecutionContext:
        state = current_state(self.plugin, context.state)
        return context if state is context.state else msgspec.structs.replace(context, state=state)

    async def handle(self, context: TaskExecutionContext) -> Transition:
        try:
            seen = self._seen(context)
        except NewerState as error:
            return Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=str(error), check_after=RECHECK_SECONDS)
        return await self.plugin.handle(seen)

    async def abort(self, context: TaskExecutionContext) -> None:
        await self.plugin.abort(self._seen(context))

    async def finalize(self, context: TaskExecutionContext) -> None:
        await self.plugin.finalize(self._seen(context))
