"""The environments on the way from the base to an image, and the packages that each must have."""

from __future__ import annotations

from pathlib import Path

import msgspec

from wingbeat.images import packages
from wingbeat.images.lockfile import Step
from wingbeat.images.recipe import AnyLayer, Commands


class Pin(msgspec.Struct, frozen=True):
    """What a node is built from. If it is `required`, the node has these packages or is not committed."""

    step: Step
    record: Path
    """The lock file, for messages."""
    required: bool = True
    """Otherwise the node's own step is unknown, and this is a later one."""

    def accepts(self, found: Step) -> bool:
        """Whether an existing environment can stand for the node."""
        if self.required:
            return not self.step.differences(found.packages) and self.step.files == found.files
        return not any(each.found for each in packages.differences(self.step.packages, found.packages))


class Node(msgspec.Struct, frozen=True, kw_only=True):
    """An environment on the way, and the layers that lead to it from the one before."""

    digest: str
    layers: tuple[AnyLayer, ...] = ()
    pin: Pin | None = None
    """None if its packages are resolved now."""

    @property
    def installs(self) -> bool:
        """Otherwise its layers only add files and settings, and execute nothing."""
        return any(layer.installs for layer in self.layers)

    @property
    def runs_commands(self) -> bool:
        return any(isinstance(layer, Commands) and layer.installs for layer in self.layers)
