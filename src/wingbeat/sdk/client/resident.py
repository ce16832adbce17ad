"""What `wingbeat dev` needs of the SDK beyond `launcher.py`. Each patch lasts for the process of one round."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any

from ..needs import replace
from .bundle_files import BUNDLE_LIST

_CACHE = ("def flyte._code_bundle.bundle:_read_bundle_cache", "def flyte._code_bundle.bundle:_write_bundle_cache")
_START = "async flyte._run:_Runner._run_remote"
_LOAD = "def flyte.cli._common:ObjectsPerFileGroup.get_command"
NEEDS = (BUNDLE_LIST, *_CACHE, _START, _LOAD, "attribute flyte._run:_Runner._overwrite_cache")
LATE_IMPORTS = (
    "flyte.cli._run",
    "flyte._code_bundle",
    "flyte._code_bundle._includes",
    "flyte._deploy",
    "flyte._internal.imagebuild.image_builder",
    "flyte.remote._trigger",
    "encodings.idna",
    "httpcore",
    "anyio._backends._asyncio",
    "google.protobuf.json_format",
)
"""Every submission imports these. They only save time, and are skipped if missing."""


def bypass_bundle_cache() -> None:
    """The SDK hashes the files, and packs them later. A save in between would store new code under the old hash for a
    day, so that undoing the edit would run the wrong code. Its entries also outlive a reset of the server."""
    for need in _CACHE:
        replace(need, lambda original: lambda *args, **kwargs: None)


def before_loading(prepare: Callable[[], None]) -> None:
    """`prepare` is called when the SDK has read its configuration, and before anything reads the user's code."""

    def wrap(load: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(load)
        def get_command(*args: Any) -> Any:
            prepare()
            return load(*args)

        return get_command

    replace(_LOAD, wrap)


def overwrite_task_cache(*, except_task: str) -> None:
    """Runs get `overwrite_cache=True`, for which `flyte run` has no option."""

    def wrap(start: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(start)
        async def run_remote(runner: Any, task: Any, /, *args: Any, **inputs: Any) -> Any:
            if getattr(task, "name", "") != except_task:
                runner._overwrite_cache = True
            return await start(runner, task, *args, **inputs)

        return run_remote

    replace(_START, wrap)
