"""Passes a child's data frame on as it is stored, if its parent has not changed it.

The SDK would store it again at a new URI, which is also a cache miss for the next task. It would keep the frame's
`hash` even after a change, which is a hit of the wrong entry.
"""

from __future__ import annotations

import contextlib
import copy
import hashlib
import pickle
import re
import sys
import weakref
from typing import Any, NamedTuple

from ..needs import replace_coroutine, unmet
from ..runtime.deferred import after_import
from .hooks import legacy_rule

FEATURE = "data frames that are passed on"
_MODULE = "flyte.io._dataframe.dataframe"
_READ = f"async {_MODULE}:DataFrameTransformerEngine.to_python_value(self,lv,expected_python_type)!"
_WRITE = f"async {_MODULE}:DataFrameTransformerEngine.to_literal(self,python_val,python_type,expected)!"
NEEDS = (
    _READ,
    _WRITE,
    f"value {_MODULE}:_dataframe_hash_cache",
    "attribute flyte.models:TaskContext.in_driver_literal_conversion",
)
_IN_MEMORY = ("pandas", "pyarrow")
"""The frames of these packages pickle as their buffers, without a copy."""
_WRITTEN_ONCE = re.compile(r"/[0-9a-f]{32}/?$")


class _Origin(NamedTuple):
    """A frame when it was decoded."""

    digest: bytes | None
    literal: Any
    """None if its stored form cannot stand for it."""


_origins: dict[int, _Origin] = {}
"""By the identity of each frame that is still alive."""


def _digest(frame: Any) -> bytes | None:
    digest = hashlib.sha256()
    with contextlib.suppress(Exception):  # A cell can hold any object.
        digest.update(pickle.dumps(frame, 5, buffer_callback=lambda buffer: digest.update(buffer.raw())))
        return digest.digest()
    return None


async def _read(original: Any, engine: Any, lv: Any, expected_python_type: Any) -> Any:
    frame = await original(engine, lv, expected_python_type)
    dataset = lv.scalar.structured_dataset
    # A child has written its output from the declared type. An input may come from another, or have more columns.
    is_whole = (
        getattr(sys.modules["flyte"].ctx(), "in_driver_literal_conversion", False)
        and expected_python_type is type(frame)
        and not dataset.metadata.structured_dataset_type.columns
        and _WRITTEN_ONCE.search(dataset.uri)
    )
    if (is_whole or lv.hash) and type(frame).__module__.partition(".")[0] in _IN_MEMORY:
        _origins[id(frame)] = _Origin(_digest(frame), copy.deepcopy(lv) if is_whole else None)
        weakref.finalize(frame, _origins.pop, id(frame), None)
    return frame


async def _write(original: Any, engine: Any, python_val: Any, python_type: Any, expected: Any) -> Any:
    if (origin := _origins.get(id(python_val))) and not legacy_rule().get()():
        if origin.digest is None or origin.digest != _digest(python_val):
            sys.modules[_MODULE]._dataframe_hash_cache.pop(id(python_val), None)
        elif origin.literal is not None and python_type is type(python_val):
            return copy.deepcopy(origin.literal)
    return await original(engine, python_val, python_type, expected)


def _patch() -> None:
    if not unmet(NEEDS):
        replace_coroutine(_READ, _read)
        replace_coroutine(_WRITE, _write)


def install() -> None:
    after_import(_MODULE, _patch)
