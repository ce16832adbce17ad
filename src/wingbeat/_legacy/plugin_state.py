"""The protocol by which `wingbeat.plugins.state` recognized a plugin that migrates its states."""

from __future__ import annotations

from typing import Any, Protocol, runtime_checkable


@runtime_checkable
class Migrating(Protocol):
    def migrate(self, state: dict[str, Any], version: int) -> dict[str, Any]:
        """The state of `version` as that of `version + 1`. Pure."""
