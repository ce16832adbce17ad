"""Runs `a0` in a pod with replay hooks that it reads from the storage, so that the pod's specification stays small."""

import hashlib
import os
import sys
import zlib
from collections.abc import Callable
from importlib import import_module
from typing import Any

from .optimizations import starting_one_task
from .output_masking import install as mask_output

HOOKS_VARIABLE = "_WINGBEAT_HOOKS"
"""The SHA-256 digest and the URI of the hooks' `bundle.library`, with a space between them."""


async def _enable(digest: str, uri: str) -> None:
    try:
        data = b"".join([chunk async for chunk in import_module("flyte.storage").get_stream(uri)])
        if hashlib.sha256(data).hexdigest() != digest:  # Other tasks can write there.
            raise ValueError("it has been changed")
    except Exception as error:
        message = f"the replay hooks cannot be read from {uri}: {error}"
        raise import_module("flyte.errors").RuntimeSystemError("ReplayUnavailable", message) from error
    exec(zlib.decompress(data), {})
    sys.modules["_wingbeat.sdk.replay.hooks"].enable()
    sys.modules["_wingbeat.sdk.runtime.masking"].mask_prints()  # Its rules are too large for a pod.


def install() -> None:
    """They are read once the SDK has set up its storage, and before it imports the task."""
    digest, _, uri = os.environ.pop(HOOKS_VARIABLE).partition(" ")
    try:
        entrypoints: Any = import_module("flyte._internal.runtime.entrypoints")
        original = entrypoints.load_and_run_task
    except (ImportError, AttributeError) as error:
        sys.exit(f"wingbeat: python3 cannot execute a0 with the hooks: its flyte does not fit: {error}")

    async def load_and_run_task(*args: Any, **kwargs: Any) -> Any:
        await _enable(digest, uri)
        return await original(*args, **kwargs)

    entrypoints.load_and_run_task = load_and_run_task


def main(prepare: Callable[[], None] = lambda: None) -> None:
    mask_output()
    with starting_one_task(own_folder=False):
        prepare()
        install()
    del sys.argv[0]
    import_module("flyte._bin.runtime").main()


if __name__ == "__main__":
    main()
