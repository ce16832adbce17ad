"""Opens data frames at `local://` and `wingbeat://` URIs, which only readers built on fsspec understand."""

from __future__ import annotations

import atexit
import functools
import shutil
import tempfile
from typing import Any

from flyte import storage
from flyte.io.extend import DataFrameTransformerEngine as Engine


def install() -> None:
    original = Engine.open_as

    @functools.wraps(original)
    async def open_as(self: Any, sd: Any, *args: Any, **kwargs: Any) -> Any:
        if sd.uri.startswith("local:///"):
            sd = type(sd)(uri=sd.uri.removeprefix("local://"), metadata=sd.metadata)
        if not sd.uri.startswith("wingbeat://"):
            return await original(self, sd, *args, **kwargs)
        folder = tempfile.mkdtemp(prefix="wingbeat-frame-")
        atexit.register(shutil.rmtree, folder, ignore_errors=True)
        copy = await storage.get(sd.uri, folder, recursive=True)
        frame = await original(self, type(sd)(uri=copy, metadata=sd.metadata), *args, **kwargs)
        if type(frame).__module__.partition(".")[0] in ("pandas", "pyarrow"):  # others may read lazily
            shutil.rmtree(folder, ignore_errors=True)
        return frame

    Engine.open_as = open_as  # type: ignore[method-assign]
