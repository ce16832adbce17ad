"""Masks a task's secrets in its errors, before the SDK stores or sends them.

It runs in the task's process, so it knows the values that the task received even if they have been rotated since.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import re
from pathlib import Path
from typing import Any

from . import internals
from .secret_forms import forms

FEATURE = "secret masking"
SOURCES_VARIABLE = "_WINGBEAT_SECRET_SOURCES"
"""A JSON list of the variable names and absolute file paths that hold the task's secrets."""
MASK = "***"
_values: set[bytes] = set()


def masked(text: str, values: set[bytes]) -> str:
    """`text` without any of the values' forms."""
    present = sorted({form for value in values for form in forms(value) if form in text}, key=len, reverse=True)
    return re.sub("|".join(map(re.escape, present)), MASK, text) if present else text


def _read_secrets() -> None:
    for source in json.loads(os.environ.get(SOURCES_VARIABLE, "[]")):
        with contextlib.suppress(OSError, KeyError):
            _values.add(Path(source).read_bytes() if source.startswith("/") else os.fsencode(os.environ[source]))


def _mask(error: Any) -> Any:
    error.message, error.code = masked(error.message, _values), masked(error.code, _values)
    return error


def install() -> str:
    """Returns "" on success, otherwise why this SDK does not fit."""
    # Values are read before user code can remove them: now, and in a fork of the zygote when the SDK initializes.
    _read_secrets()
    if FEATURE in internals.installed():
        return ""
    if problem := internals.problem(FEATURE):
        return problem
    from flyte import _initialize
    from flyte._internal.runtime import convert, io

    initialize, construct, upload = _initialize.init_in_cluster, convert.Error.__init__, io.upload_error

    @functools.wraps(initialize)
    def init_in_cluster(*args: Any, **kwargs: Any) -> Any:
        _read_secrets()
        return initialize(*args, **kwargs)

    def init_error(self: Any, err: Any, *args: Any, **kwargs: Any) -> None:
        construct(self, _mask(err), *args, **kwargs)

    async def upload_error(err: Any, *args: Any, **kwargs: Any) -> Any:
        return await upload(_mask(err), *args, **kwargs)

    init_in_cluster.aio = initialize.aio  # type: ignore[attr-defined]
    _initialize.init_in_cluster = init_in_cluster  # type: ignore[assignment]
    convert.Error.__init__ = init_error  # type: ignore[method-assign]
    io.upload_error = upload_error
    internals.installed().add(FEATURE)
    return ""
