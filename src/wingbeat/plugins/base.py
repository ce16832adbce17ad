"""The base class of plugins, which has every optional member with its default, and the wrapper that forwards them.

To add a member, define it in `BasePlugin` and forward it in `PluginWrapper`. A test fails until it is forwarded.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any

from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins.protocol import Plugin, Transition
from wingbeat.resources import TaskAction


class BasePlugin:
    """A `Plugin` with all optional members. A subclass sets `id` and `task_types`, and implements `handle`."""

    id: str
    task_types: tuple[str, ...]
    """The task types that this plugin runs by default. `*` matches every type that has no other plugin."""
    state_version: int = 1
    """The version of the states that it returns, which have it under the key `v`."""
    fallback_types: tuple[str, ...] = ()
    """The task types that it runs only if no plugin has them, or `*`, among its `task_types`."""
    alternative_to: str = ""
    """The id of another plugin. This one runs those of that plugin's actions that it `accepts`."""
    lookahead: int = 0
    """How many pending actions with the same run, task, queue and depth are passed to `handle` at a time; 0 is
    unlimited. It saves work for a plugin that starts them in order anyway."""
    uses_machine: bool = False
    """Each attempt is exactly one `Machine.launch`. That launch then waits for the action's concurrency slot and its
    resources together, and the engine does not wait for the slot first."""

    @property
    def has_foreign_text(self) -> bool:
        """Whether the plugin's reasons could quote a secret, so that the engine must mask them. Built-in plugins quote
        none, and reading a task's secrets can cost requests in each reconcile."""
        return not type(self).__module__.startswith("wingbeat.")

    async def handle(self, context: TaskExecutionContext) -> Transition:
        """Reconcile the attempt once, as `Plugin.handle` describes."""
        raise NotImplementedError(f"the plugin {self.id} has no method `handle`; implement it")

    async def abort(self, context: TaskExecutionContext) -> None:
        """Terminate the attempt's work, and return once it has stopped. By default there is no work to stop."""

    async def finalize(self, context: TaskExecutionContext) -> None:
        """Release the attempt's resources. By default it has none."""

    def migrate(self, state: dict[str, Any], version: int) -> dict[str, Any] | None:
        """Convert a state of `version` to that of `version + 1`, without side effects. With None, the default, the
        plugin gets the state as it is."""
        return None

    def resume(self, context: TaskExecutionContext) -> None:
        """Called for each of the plugin's attempts when the engine starts, before any call of `handle`. Use it to
        rebuild counters."""

    def accepts(self, action: TaskAction, state: dict[str, Any] | None) -> bool:
        """Whether to take the action over from the plugin `alternative_to`. Either plugin may have written `state`, so
        it is not migrated. Once an attempt has a state, the result must not change."""
        return False

    def capacities(self, context: TaskExecutionContext) -> tuple[Hashable, ...]:
        """The capacities of the engine's budget that the action needs along with its concurrency slot, until it has
        left the pending phases."""
        return ()

    def lasting_capacities(self, context: TaskExecutionContext) -> tuple[Hashable, ...]:
        """The capacities of the engine's budget that the action needs until its launch ends."""
        return ()


class PluginWrapper(BasePlugin):
    """Forwards every member to another plugin. A subclass overrides only what it changes.

    The attributes are copied at construction, except `task_types`, which a plugin may change while it runs. A subclass
    that adds keys to the plugin's state lists them in `state_keys`, so that they survive the plugin's `migrate`.
    """

    state_keys: tuple[str, ...] = ()

    def __init__(self, plugin: Plugin) -> None:
        self.plugin = plugin
        self._inner = inner = with_defaults(plugin)
        self.id, self.state_version = inner.id, inner.state_version
        self.fallback_types, self.alternative_to = inner.fallback_types, inner.alternative_to
        self.lookahead, self.uses_machine = inner.lookahead, inner.uses_machine

    @property
    def task_types(self) -> tuple[str, ...]:  # type: ignore[override]
        return self.plugin.task_types

    @property
    def has_foreign_text(self) -> bool:
        return self._inner.has_foreign_text

    async def handle(self, context: TaskExecutionContext) -> Transition:
        return await self.plugin.handle(context)

    async def abort(self, context: TaskExecutionContext) -> None:
        await self.plugin.abort(context)

    async def finalize(self, context: TaskExecutionContext) -> None:
        await self.plugin.finalize(context)

    def migrate(self, state: dict[str, Any], version: int) -> dict[str, Any] | None:
        own = {key: state[key] for key in self.state_keys if key in state}
        migrated = self._inner.migrate(state, version)
        return None if migrated is None else migrated | own

    def resume(self, context: TaskExecutionContext) -> None:
        self._inner.resume(context)

    def accepts(self, action: TaskAction, state: dict[str, Any] | None) -> bool:
        return self._inner.accepts(action, state)

    def capacities(self, context: TaskExecutionContext) -> tuple[Hashable, ...]:
        return tuple(self._inner.capacities(context))

    def lasting_capacities(self, context: TaskExecutionContext) -> tuple[Hashable, ...]:
        return tuple(self._inner.lasting_capacities(context))


class _Adapter(BasePlugin):
    """The optional members of a plugin that does not subclass `BasePlugin`: its own, or else the defaults."""

    has_foreign_text = True

    def __init__(self, plugin: Plugin) -> None:
        for name in ("id", *vars(BasePlugin)):
            if not name.startswith("_") and (member := getattr(plugin, name, None)) is not None:
                setattr(self, name, member)


def with_defaults(plugin: Plugin) -> BasePlugin:
    """`plugin` if it is a `BasePlugin`. Otherwise an adapter, which looks up the plugin's members once."""
    return plugin if isinstance(plugin, BasePlugin) else _Adapter(plugin)
