"""Keeps the bookkeeping of Python, the SDK and Wingbeat out of an observed task's record. See machine/observation."""

from __future__ import annotations

import contextlib
import importlib
import importlib.machinery
import os
from collections.abc import Iterator
from typing import Any

WINGBEAT_FOLDER = globals().get("__file__", "<pod>/sdk/runtime/").rpartition("/sdk/runtime/")[0] + "/"
OBSERVED_VARIABLE = "WINGBEAT_OBSERVED"
PAUSE_MARK, RESUME_MARK = "/wingbeat-observer/pause", "/wingbeat-observer/resume"
"""A thread tells its observer by looking for these paths."""
_SEARCHES = (
    # Python lists each folder on its path, so every new file beside the code would concern every task.
    ("importlib.machinery", "FileFinder", "_fill_cache"),
    ("importlib.metadata", "FastPath", "children"),
    # The SDK takes any `config.yaml` for its own.
    ("flyte.config._config", "", "get_config_file"),
)


@contextlib.contextmanager
def unobserved() -> Iterator[None]:
    """For the calling thread. It is also a decorator."""
    if OBSERVED_VARIABLE not in os.environ:
        yield
        return
    os.access(PAUSE_MARK, os.F_OK)
    try:
        yield
    finally:
        os.access(RESUME_MARK, os.F_OK)


def hide_searches() -> None:
    """One that this Python or SDK lacks is recorded, which only makes more calls run."""
    for module, holder, name in _SEARCHES if OBSERVED_VARIABLE in os.environ else ():
        with contextlib.suppress(ImportError, AttributeError):
            owner: Any = importlib.import_module(module)
            owner = getattr(owner, holder) if holder else owner
            setattr(owner, name, unobserved()(getattr(owner, name)))
