"""What the process of `wingbeat dev` cannot take in without starting again: packages and configuration."""

from __future__ import annotations

import contextlib
import json
import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

from wingbeat.cli.client_config import SHADOWING_CONFIG, read_config
from wingbeat.cli.dev_loop.files import version_of
from wingbeat.cli.flyte_config import searched_files
from wingbeat.machine.forkserver.stamps import site_folders

_HANDOVER = "_WINGBEAT_DEV_HANDOVER"
_FLYTE_SECTIONS = ("admin", "task", "image", "local")


class Surroundings(NamedTuple):
    packages: dict[str, int]
    """When each was installed, by the path of its metadata, which includes its version."""
    configuration: dict[Path, str]

    @classmethod
    def find(cls, values: Mapping[str, Any]) -> Surroundings:
        named = filter(None, (values["config"], os.environ.get("WINGBEAT_CONFIG")))
        return cls(_packages(), {path: _content(path) for path in (*searched_files(), *map(Path, named))})

    def now(self) -> Surroundings:
        return Surroundings(_packages(), {path: _content(path) for path in self.configuration})


def _packages() -> dict[str, int]:
    found = {}
    for folder in site_folders():
        with contextlib.suppress(OSError), os.scandir(folder) as entries:
            for entry in entries:
                if entry.name.endswith((".dist-info", ".egg-info", ".egg-link", ".pth")):
                    found[entry.path] = entry.stat(follow_symlinks=False).st_mtime_ns
    return found


def _content(path: Path) -> str:
    if path == SHADOWING_CONFIG:  # Often the workflow's own file, or even a task's output.
        content = read_config(path)
        return repr([content.get(section) for section in _FLYTE_SECTIONS])
    return version_of(path).digest


class Handover(NamedTuple):
    """What the loop keeps through a restart."""

    rounds: int
    source: str
    afresh: bool

    @classmethod
    def receive(cls) -> Handover | None:
        encoded = os.environ.pop(_HANDOVER, "")
        return cls(*json.loads(encoded)) if encoded else None

    def restart(self) -> NoReturn:
        sys.stdout.flush()
        arguments = [sys.executable, *sys.orig_argv[1:]]
        os.execve(sys.executable, arguments, {**os.environ, _HANDOVER: json.dumps(self)})
