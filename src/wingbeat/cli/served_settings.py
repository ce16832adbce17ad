"""The settings of a running `wingbeat up`, for `doctor` to check and for a second `up` to compare with its own."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from wingbeat.server.local.folder import DataFolder, ServerInfo
from wingbeat.settings.fields import NAMES
from wingbeat.settings.model import Settings, flag, validated
from wingbeat.settings.retired import is_retired
from wingbeat.settings.slurm import SlurmFields

CHECKED = (
    *("auth", "tls", "apps_certificate", "isolation", "images", "containers", "python", "database", "storage"),
    *("cpus", "memory", "memory_limits", "gpus", "quotas", "share", "share_port", "oidc_roles"),
    *SlurmFields.__annotations__,
)


def option_values(settings: Settings) -> dict[str, Any]:
    """As switches and as the text of options, with absolute paths and without passwords."""
    shown = settings.shown()
    values: dict[str, Any] = {name: _as_option(shown[name]) for name in NAMES["up"] if name != "data_dir"}
    for name in ("tls", "apps_certificate", "database"):
        if values[name] not in ("", "local", "proxy") and "://" not in values[name]:
            values[name] = str(Path(values[name]).expanduser().absolute())
    return values


def _as_option(value: Any) -> str | bool:
    if isinstance(value, list):
        return json.dumps(value) if value else ""
    return value if isinstance(value, bool) else "" if value is None else str(value)


def _parsed(name: str, value: str | bool) -> Any:
    given = json.loads(str(value)) if value and Settings.model_fields[name].default == () else value
    return getattr(validated({} if value == "" else {name: given}, {}), name)


def unapplied(settings: Settings, info: ServerInfo) -> list[str]:
    """The settings that were given a value which the running server does not have, each with its source."""
    found = []
    for name, value in option_values(settings).items():
        origin = settings.origins[name]
        if origin.startswith("default") or (name == "port" and info.endpoint.endswith(f":{value}")):
            continue
        # An earlier release has recorded only some settings. It has read the same file, but not this command line.
        if info.settings.get(name, None if origin == flag(name) else value) != value:
            found.append(f"{name} (from {origin})")
    return found


def as_served(settings: Settings) -> tuple[Settings, list[str]]:
    """`settings` with the running server's values, and the configured values that it does not use.

    Options on this command line still win."""
    if (info := DataFolder(settings.data_dir).server()) is None:
        return settings, []
    own, origins = option_values(settings), settings.origins
    served = {name: value for name, value in info.settings.items() if not is_retired(name, value)}
    changes = {name: served[name] for name in CHECKED if served.get(name, own[name]) != own[name]}
    changes = {name: value for name, value in changes.items() if origins[name] != flag(name)}
    unused = [
        f"{name} is {own[name]} in {origins[name]}, but the running server has {'none' if value == '' else value}"
        for name, value in changes.items()
        if not origins[name].startswith("default")
    ]
    return settings.model_copy(update={name: _parsed(name, value) for name, value in changes.items()}), unused
