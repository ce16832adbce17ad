"""Adds the cause to the error of `flyte serve`. The SDK reads the app's status, but says only that it has failed."""

from __future__ import annotations

import contextlib
import functools
from typing import Any

import flyte.remote
from flyte.syncify import syncify


def install() -> None:
    kind: Any = flyte.remote.App
    original = vars(kind)["watch"].fn

    @functools.wraps(original)
    async def watch(self: Any, *args: Any, **kwargs: Any) -> Any:
        try:
            return await original(self, *args, **kwargs)
        except RuntimeError as error:
            with contextlib.suppress(Exception):
                id = self.pb2.metadata.id
                latest = await kind.get.aio(name=id.name, project=id.project, domain=id.domain)
                error.args = (f"{error} {latest.pb2.status.conditions[-1].message}".strip(),)
            raise

    kind.watch = syncify(watch)
