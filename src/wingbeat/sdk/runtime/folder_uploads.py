"""Makes a recursive `flyte.storage.put`, and so `Dir.from_local`, refuse a folder that it would store only in part.

The SDK silently leaves out linked folders, broken links and folders that it may not list. In a bucket,
it stores nothing for a missing folder or for a file.
"""

from __future__ import annotations

import functools
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from ..filesystem.trees import files_below
from ..needs import replace

FEATURE = "complete folder uploads"
NEEDS = tuple(
    f"async {module}:put(from_path,to_path,recursive)" for module in ("flyte.storage", "flyte.storage._storage")
)


def _checked(original: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
    @functools.wraps(original)
    async def put(from_path: Any, to_path: Any = None, recursive: bool = False, *args: Any, **kwargs: Any) -> Any:
        source = str(from_path).removeprefix("file://")
        if recursive and Path(source).is_file():
            recursive = False
        elif recursive and "://" not in source:
            list(files_below(source, upload=True))  # It raises before anything is stored.
        return await original(from_path, to_path, recursive, *args, **kwargs)

    return put


def install() -> None:
    for need in NEEDS:
        replace(need, _checked)
