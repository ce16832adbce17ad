"""Defaults that could break an existing installation, and so apply only to new ones.

The migration that comes with such a default adds its setting to the table `kept_defaults` of a database in use.
The default of `follow_flyte` is in `cli/follow_flyte.py`, because commands need it without a server.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from typing import NamedTuple

from wingbeat.database import Database
from wingbeat.server.config.settings import Settings


class _Default(NamedTuple):
    old: object
    new: Callable[[Settings], object]


_DEFAULTS = {
    "apps_forwarding_headers": _Default("keep", lambda _: "strip"),
    "apps_memory_limits": _Default("off", lambda _: "on"),
    "apps_preflights": _Default("off", lambda _: "on"),
    "cache_disk": _Default(0, lambda settings: shutil.disk_usage(settings.data_dir).total // 4),
    "keep_audit": _Default(0.0, lambda _: 365 * 86400.0),
    "pending_pods": _Default(0, lambda _: 100),
    "slurm_quotas": _Default("auto", lambda _: "on"),
    "trigger_state": _Default("overwrite", lambda _: "keep"),
}


async def with_installation_defaults(settings: Settings, database: Database) -> Settings:
    """`settings` with a value for each of these that the operator left open."""
    kept = {name for (name,) in await database.read(lambda c: c.query("SELECT setting FROM kept_defaults"))}
    values = {
        name: default.old if name in kept else default.new(settings)
        for name, default in _DEFAULTS.items()
        if getattr(settings, name) == Settings.model_fields[name].default
    }
    return settings.model_copy(update=values)
