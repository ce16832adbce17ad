"""Ships the repository's `src/wingbeat/sdk` as `wingbeat_client`, so that it shares no file with Wingbeat's wheel."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PACKAGE = "wingbeat_client"


class SourceHook(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if Path(self.root, PACKAGE).is_dir():
            return  # an unpacked source distribution
        repository = Path(self.root).resolve().parent.parent
        source = repository / "src" / "wingbeat" / "sdk"
        if not source.is_dir():
            raise FileNotFoundError(f"{source} is missing; build wingbeat-client in a complete clone of Wingbeat")
        build_data["force_include"] |= {str(source): PACKAGE, str(repository / "LICENSE"): f"{PACKAGE}/LICENSE"}
