"""Masks a task's secrets in its errors, before the SDK stores or sends them.

It runs in the task's process, so it knows the values that the task received even if they have been rotated since.
"""

from __future__ import annotations

import functools
from typing import Any

from ..needs import installed, unmet
from .output_masking import install as install_output_masking
from .secret_forms import forms
from .secret_values import SOURCES_VARIABLE as SOURCES_VARIABLE
from .secret_values import masked as masked
from .secret_values import read_secrets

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


def mask_output() -> None:
    """In a pod, where no process of ours is between the task and its log."""
    install_output_masking(form for value in read_secrets() for form in forms(value))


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
