"""Which plugin serves which task type."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from wingbeat.plugins.protocol import Plugin
from wingbeat.plugins.state import Current
from wingbeat.resources import TaskAction


class UnknownPlugin(Exception):
    """A default names a plugin that is not there."""


class PluginRegistry:
    """Task type -> plugin: the one that `defaults` names, else the first that names the type, else the first that
    serves whatever no other does (`*`), else the first that has it among its `fallback_types`, else the first
    that has `*` there.
    Plugins may change what they serve while they run."""

    def __init__(self, plugins: Iterable[Plugin], defaults: Mapping[str, str] | None = None) -> None:
        """`defaults` maps task types to ids of plugins. Raises UnknownPlugin."""
        self._plugins = tuple(Current(plugin) for plugin in plugins)
        self._fallbacks = {name: each for each in reversed(self._plugins) for name in each.fallback_types}
        self._alternatives = {each.alternative_to: each for each in self._plugins if each.alternative_to}
        by_id = {plugin.id: plugin for plugin in self._plugins}
        for task_type, id in (defaults or {}).items():
            if id not in by_id:
                raise UnknownPlugin(
                    f"task type {task_type} is assigned to the plugin {id!r}, which is not installed; available: "
                    f"{', '.join(sorted(by_id))}"
                )
        self._defaults = {task_type: by_id[id] for task_type, id in (defaults or {}).items()}

    def resolve(self, task_type: str) -> Current | None:
        if task_type in self._defaults:
            return self._defaults[task_type]
        wildcard = None
        for plugin in self._plugins:
            served = plugin.task_types
            if task_type in served:
                return plugin
            if wildcard is None and "*" in served:
                wildcard = plugin
        return wildcard or self._fallbacks.get(task_type) or self._fallbacks.get("*")

    def for_action(self, action: TaskAction, state: dict[str, Any] | None) -> Current | None:
        """The plugin of its task type, or that one's alternative. `state` is the plugin state of its attempt."""
        plugin = self.resolve(action.spec.task_type)
        alternative = self._alternatives.get(plugin.id) if plugin is not None else None
        if alternative is not None and alternative.accepts(action, state):
            return alternative
        return plugin

    @property
    def task_types(self) -> list[str]:
        return sorted(
            {*self._defaults, *self._fallbacks, *(name for plugin in self._plugins for name in plugin.task_types)}
        )
