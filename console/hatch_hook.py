"""Adds the built console to wheels, source distributions and editable installs."""

from __future__ import annotations

import runpy
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

bundle = runpy.run_path(str(Path(__file__).with_name("bundle.py")))


class ConsoleHook(BuildHookInterface):
    def dependencies(self) -> list[str]:
        return [] if bundle["is_current"]() else [bundle["NODE"]]

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        bundle["build"]()
