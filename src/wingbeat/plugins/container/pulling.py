"""Container tasks wait until the server has pulled their image."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

import msgspec

from wingbeat.plugins.container.confined import has_built_image
from wingbeat.plugins.container.engines import NoEngine
from wingbeat.plugins.process import Pending, Place, Places
from wingbeat.resources import ActionId


class Pulls(Places, Protocol):
    """The prebuilt images of the server."""

    async def pull(self, engine: str, image: str, id: ActionId, token: str) -> str | Pending:
        """What `engine` is to run for the image, held for the launch `token`. Raises PermanentPluginError."""


class AfterPull:
    """The places of container tasks, once their image is there. See `Places`."""

    def __init__(self, places: Places, pulls: Pulls, engine: Callable[[], Awaitable[str]]) -> None:
        self._places, self._pulls, self._engine = places, pulls, engine

    async def find(self, id: ActionId, template: Any, token: str) -> Place | Pending:
        image: str | Pending = ""
        if not has_built_image(template):
            with contextlib.suppress(NoEngine):  # The launch says so, if it needs one.
                image = await self._pulls.pull(await self._engine(), template.container.image, id, token)
        if isinstance(image, Pending):
            return image
        place = await self._places.find(id, template, token)
        return place if isinstance(place, Pending) else msgspec.structs.replace(place, image=image)

    async def release(self, token: str) -> None:
        await self._places.release(token)
        await self._pulls.release(token)

    async def held(self) -> list[str]:
        return sorted({*await self._places.held(), *await self._pulls.held()})
