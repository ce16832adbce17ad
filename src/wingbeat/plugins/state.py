"""States that outlive the version of the plugin that wrote them.

Every state says its version as `v` (1 where it says none). A plugin that changes what it keeps raises its
`state_version` and overrides `migrate(state, version)`, which makes the next version of a state of `version`. It
then never sees an old one. A state of a newer version than the plugin is not guessed at: the attempt waits for the
version that wrote it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Hashable
from typing import Any

import msgspec

from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins.base import PluginWrapper, with_defaults
from wingbeat.plugins.protocol import Plugin, Transition
from wingbeat.resources import PluginPhase

RECHECK_SECONDS = 30.0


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
    for old in range(version, plugin.state_version):
        migrated = with_defaults(plugin).migrate(state, old)
        if migrated is None:
            break
        state = {**migrated, "v": old + 1}
    return state


class Current(PluginWrapper):
    """Migrates the state in each context before the plugin gets it. The registry wraps every plugin in it, outermost.

    The plugin is never called with the state of a newer version. Such an attempt waits, and cannot be aborted.
    """

    def _migrated(self, context: TaskExecutionContext) -> TaskExecutionContext:
        state = current_state(self._inner, context.state)
        return context if state is context.state else msgspec.structs.replace(context, state=state)

    async def handle(self, context: TaskExecutionContext) -> Transition:
        try:
            migrated = self._migrated(context)
        except NewerState as error:
            return Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=str(error), check_after=RECHECK_SECONDS)
        return await self.plugin.handle(migrated)

    async def abort(self, context: TaskExecutionContext) -> None:
        await super().abort(self._migrated(context))

    async def finalize(self, context: TaskExecutionContext) -> None:
        await super().finalize(self._migrated(context))

    def resume(self, context: TaskExecutionContext) -> None:
        if migrated := self._migrated_if_possible(context):
            super().resume(migrated)

    def capacities(self, context: TaskExecutionContext) -> tuple[Hashable, ...]:
        migrated = self._migrated_if_possible(context)
        return super().capacities(migrated) if migrated else ()

    def lasting_capacities(self, context: TaskExecutionContext) -> tuple[Hashable, ...]:
        migrated = self._migrated_if_possible(context)
        return super().lasting_capacities(migrated) if migrated else ()

    def _migrated_if_possible(self, context: TaskExecutionContext) -> TaskExecutionContext | None:
        """None if the state is newer or `migrate` fails. `handle` reports both, and neither may keep the engine from
        starting."""
        with contextlib.suppress(Exception):
            return self._migrated(context)
        return None
