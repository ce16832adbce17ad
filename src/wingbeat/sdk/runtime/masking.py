"""Masks a task's secrets in its errors, before the SDK stores or sends them.

It runs in the task's process, so it knows the values that the task received even if they have been rotated since.
"""

from __future__ import annotations

import contextlib
import functools
import sys
from collections.abc import Callable
from typing import Any

from ..needs import installed, unmet
from .secret_forms import forms
from .secret_sources import SOURCES_VARIABLE as SOURCES_VARIABLE
from .secret_sources import read_secrets
from .secret_values import masked as masked
from .secret_values import without

FEATURE = "secret masking"
NEEDS = (
    "def,async flyte._initialize:init_in_cluster.aio",
    "def flyte._internal.runtime.convert:Error(err)",
    "async flyte._internal.runtime.io:upload_error(err)",
)


def _mask(error: Any) -> Any:
    values = read_secrets()
    error.message, error.code = masked(error.message, values), masked(error.code, values)
    return error


def mask_prints() -> None:
    """In a pod, masks all forms of the secrets in what Python code writes to the present `sys.stdout` and `sys.stderr`.
    The objects stay the same, because log handlers hold on to them."""
    if hidden := [form for value in read_secrets() for form in forms(value)]:
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(AttributeError):
                stream.write = functools.partial(_write_masked, stream.write, hidden)  # type: ignore[method-assign]


def _write_masked(write: Callable[[str], int], hidden: list[str], text: Any) -> int:
    write(without(text, hidden) if isinstance(text, str) else text)
    return len(text)


def install() -> str:
    """Returns "" on success, otherwise why this SDK does not fit."""
    # Values are read before user code can remove them: now, and in a fork of the zygote when the SDK initializes.
    read_secrets()
    if FEATURE in installed():
        return ""
    if problem := unmet(NEEDS):
        return problem
    from flyte import _initialize
    from flyte._internal.runtime import convert, io

    initialize, construct, upload = _initialize.init_in_cluster, convert.Error.__init__, io.upload_error

    @functools.wraps(initialize)
    def init_in_cluster(*args: Any, **kwargs: Any) -> Any:
        read_secrets()
        return initialize(*args, **kwargs)

    def init_error(self: Any, err: Any, *args: Any, **kwargs: Any) -> None:
        construct(self, _mask(err), *args, **kwargs)

    async def upload_error(err: Any, *args: Any, **kwargs: Any) -> Any:
        return await upload(_mask(err), *args, **kwargs)

    init_in_cluster.aio = initialize.aio  # type: ignore[attr-defined]
    _initialize.init_in_cluster = init_in_cluster  # type: ignore[assignment]
    convert.Error.__init__ = init_error  # type: ignore[method-assign]
    io.upload_error = upload_error
    installed().add(FEATURE)
    return ""
