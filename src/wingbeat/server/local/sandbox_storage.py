"""The parts of a storage folder that a sandbox sees."""

from __future__ import annotations

import os
from pathlib import Path

from wingbeat.machine import Mount
from wingbeat.machine.protocol import Scope
from wingbeat.server.config.settings import Settings


def storage_mounts(settings: Settings, scope: Scope) -> list[Mount]:
    """Called in a thread when the zygote of a scope starts."""
    folder = settings.storage_uri.removeprefix("file://").removeprefix("local://")
    return [] if "://" in folder else [Mount(os.path.realpath(folder), str(Path(folder).absolute()), True)]
