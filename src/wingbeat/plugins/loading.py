"""Plugins of other packages, found by their entry points in the group `wingbeat.plugins`.

An entry point names a function that gets the `Services` and returns a plugin, or several.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from importlib.metadata import entry_points
from pathlib import Path

import msgspec

from wingbeat.machine import Machine
from wingbeat.plugins.common.secrets import Secrets
from wingbeat.plugins.process import ProcessSettings
from wingbeat.plugins.protocol import Plugin
from wingbeat.resources import ActionId
from wingbeat.storage import Storage

GROUP = "wingbeat.plugins"


class BrokenPlugin(Exception):
    """An installed plugin cannot be loaded; says which and why."""


class Services(msgspec.Struct, frozen=True, kw_only=True):
    """What a plugin may use of the server."""

    storage: Storage
    machine: Machine
    """Starts processes on this computer, within its budget."""
    secrets: Secrets
    processes: ProcessSettings
    """How tasks are run as processes: for plugins that build on `ProcessPlugin`."""
    data_dir: Path
    """Of the server. A plugin keeps what it must keep in a folder of its own below it."""
    wake: Callable[[ActionId], None]
    """Have the engine look at an action soon, because there is news of it."""


def load_plugins(services: Services) -> list[Plugin]:
    """Every installed plugin, in the order of their names. Raises BrokenPlugin."""
    plugins: list[Plugin] = []
    for entry in sorted(entry_points(group=GROUP), key=lambda entry: entry.name):
        try:
            made = entry.load()(services)
        except Exception as error:
            where = f" of {entry.dist.name} {entry.dist.version}" if entry.dist else ""
            raise BrokenPlugin(
                f"the plugin {entry.name!r}{where} cannot be loaded: {type(error).__name__}: {error}. Fix it or "
                f"remove the package: pip uninstall {entry.dist.name if entry.dist else entry.name}"
            ) from error
        plugins.extend(made if isinstance(made, Iterable) else [made])
    return plugins
