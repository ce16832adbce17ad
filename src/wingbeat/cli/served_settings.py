"""The settings of a running `wingbeat up`, so that `doctor` checks those that it got as options or variables too."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from wingbeat.server.config.settings import Settings, flag
from wingbeat.server.local.folder import DataFolder

CHECKED = ("auth", "tls", "apps_certificate", "isolation", "images", "containers", "python", "database")


def checked_values(settings: Settings) -> dict[str, Any]:
    """As JSON values, with absolute paths and without passwords."""
    shown = settings.shown()
    values = {name: shown[name] for name in CHECKED}
    for name in ("tls", "apps_certificate", "database"):
        if values[name] not in ("", "local", "proxy") and "://" not in values[name]:
            values[name] = str(Path(values[name]).expanduser().absolute())
    return values


def as_served(settings: Settings) -> tuple[Settings, list[str]]:
    """`settings` with the running server's values, and the configured values that it does not use.

    Options on this command line still win."""
    if (info := DataFolder(settings.data_dir).server()) is None:
        return settings, []
    own, origins = checked_values(settings), settings.origins
    served: dict[str, Any] = {"python": info.python} | info.settings  # An older server reports only its Python.
    changes = {name: served[name] for name in own if served.get(name, own[name]) != own[name]}
    changes = {name: value for name, value in changes.items() if origins[name] != flag(name)}
    unused = [
        f"{name} is {own[name]} in {origins[name]}, but the running server has {'none' if value == '' else value}"
        for name, value in changes.items()
        if origins[name] != "default"
    ]
    if "python" in changes:
        changes["python"] = Path(changes["python"])
    return settings.model_copy(update=changes), unused
