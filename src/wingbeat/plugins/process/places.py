"""Where a task's process runs: the interpreter, and what its image says of variables, folder and files."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol

import msgspec

from wingbeat.machine import LaunchSpec
from wingbeat.resources import ActionId


class Place(msgspec.Struct, frozen=True, kw_only=True):
    """What a launch takes from the image of its task."""

    interpreter: str
    variables: dict[str, str] = {}
    """Of the image; those of the task, the run and the contract win over them."""
    private: dict[str, str] = {}
    """Variables that no launch may write down."""
    launch: dict[str, Any] = {}
    """Further fields of the `LaunchSpec`: files for the working folder, the view of the image's absolute paths."""
    home: str = ""
    """The folder in which `variables` expect what the image stores below `~`."""
    within: Callable[[LaunchSpec], LaunchSpec] | None = None
    """Puts the finished launch into a container."""
    image: str = ""
    """What the engine of a container task runs in place of the template's image: a file, or a reference by digest."""
    reason: str = ""
    """Why it is this one, for the details of the action; empty when there is nothing to say."""


class Pending(msgspec.Struct, frozen=True):
    """It is being made; whoever asked is woken at the end."""

    reason: str
    """For people, e.g. `image flyte:1f3a is being built`."""


class Places(Protocol):
    async def find(self, id: ActionId, template: Any, token: str) -> Place | Pending:
        """Where the launch `token` of a task with this template runs. A place is held for the token from now on, so
        that nothing of it is removed. Raises PermanentPluginError where there is none and will be none."""

    async def release(self, token: str) -> None:
        """Let go of what is held for a launch. Idempotent; unknown tokens are fine."""

    async def held(self) -> list[str]:
        """Every token that something is held for."""


class OnePlace:
    """The same interpreter for everything."""

    def __init__(self, interpreter: str) -> None:
        self._place = Place(interpreter=interpreter)

    async def find(self, id: ActionId, template: Any, token: str) -> Place | Pending:
        return self._place

    async def release(self, token: str) -> None:
        pass

    async def held(self) -> list[str]:
        return []
