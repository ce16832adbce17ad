"""Settings and values that an earlier release accepted, and that mean nothing now.

They must not stop a server, because settings files, chart values and backups still contain them. `load_settings`
ignores them with a warning, and `wingbeat up` removes them from the data folder's own file.
"""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]

from wingbeat.common.files import write_durably
from wingbeat.settings.settings_yaml import load_yaml

RETIRED_NAMES = ("apps_auth_port", "apps_preflights", "follow_flyte", "slurm_open_ports")
_HAD_AUTO = (
    "apps_auth",
    "apps_forwarding_headers",
    "apps_memory_limits",
    "isolation",
    "preload_libraries",
    "slurm_quotas",
    "trigger_state",
)


def is_retired(name: str, value: Any) -> bool:
    if name in _HAD_AUTO:
        return isinstance(value, str) and value.lower() == "auto"
    if name == "pending_pods":
        return value is None
    return name in RETIRED_NAMES


def remove_retired(path: Path) -> list[str]:
    """Delete the lines of retired settings from a valid settings file, and return those lines.

    All other lines and comments stay. A file that cannot be edited that way is left alone, such as a link, another
    user's file or one in JSON."""
    try:
        if path.is_symlink() or path.stat().st_uid != os.geteuid() or not os.access(path, os.W_OK):
            return []
        text = path.read_bytes().decode()
        values = load_yaml(text) or {}
        wanted = {name: value for name, value in values.items() if not is_retired(name, value)}
        if wanted == values or yaml.compose(text, yaml.SafeLoader).flow_style:
            return []
        kept, removed = _split_lines(text, values.keys() - wanted.keys())
        if (load_yaml(kept) or {}) != wanted:
            return []
        write_durably(path, kept.encode(), mode=stat.S_IMODE(path.stat().st_mode))
    except (OSError, ValueError, yaml.YAMLError):
        return []
    return removed


def _split_lines(text: str, names: set[str]) -> tuple[str, list[str]]:
    """The text without the lines that set `names`, and those lines."""
    numbers: set[int] = set()
    for key, value in yaml.compose(text, yaml.SafeLoader).value:
        if key.value in names:
            numbers.update(range(key.start_mark.line, value.end_mark.line + 1))
    lines = text.splitlines(keepends=True)
    kept = [line for number, line in enumerate(lines) if number not in numbers]
    removed = [line.strip() for number, line in enumerate(lines) if number in numbers]
    return "".join(kept), removed
