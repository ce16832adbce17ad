"""Finds a value or a name of a pandas frame that Parquet would change. Another representation of it is no change."""

from __future__ import annotations

import datetime as dt
import sys
from collections.abc import Iterator, Mapping, Set
from importlib import import_module
from typing import Any

from .comparison import shown
from .fields import PLAIN

_KEPT_KINDS = frozenset({"string", "bytes", "boolean", "floating", "decimal", "empty"})
"""What pandas infers for a column of objects that always arrives as it is."""
_CELL_ADVICE = "Give the column a type that holds its values, such as `Int64`, or store its cells as JSON text"


def frame_change(frame: Any) -> str:
    """A sentence without its period; empty if nothing changes. Only the columns that hold objects are read."""
    try:
        return _changed_name(frame) or next(_changed_cells(frame), "")
    except (import_module("pyarrow").ArrowException, ValueError, TypeError, OverflowError):
        return ""  # The encoder raises it again.


def _arrived(frame: Any, **options: Any) -> Any:
    """Values and names change on their way to Arrow and back. Parquet keeps what Arrow has."""
    return import_module("pyarrow").Table.from_pandas(frame, **options).to_pandas()


def _changed_name(frame: Any) -> str:
    columns, names = frame.columns, [*frame.index.names, *frame.columns.names]
    has_plain_labels = columns.inferred_type in ("string", "integer", "empty")
    if has_plain_labels and all(name is None or isinstance(name, str) for name in names):
        return ""
    got = _arrived(frame.iloc[:0])
    arrived = [*got.columns, *got.index.names, *got.columns.names]
    for sent, name in zip([*columns, *names], arrived, strict=False):
        if _change(sent, name):
            return f"the data frame's name {sent!r} would arrive as {name!r}. Use text for all its names"
    return ""


def _changed_cells(frame: Any) -> Iterator[str]:
    pandas = sys.modules["pandas"]
    for what, cells in _columns_of_objects(frame):
        if pandas.api.types.infer_dtype(cells, skipna=True) in _KEPT_KINDS:
            continue
        column = pandas.DataFrame({"cells": pandas.Series(cells, dtype=object)})
        for row, (sent, got) in enumerate(zip(cells, _arrived(column, preserve_index=False)["cells"], strict=True)):
            if change := _change(sent, got):
                yield f"in {what} of the data frame, row {row} {change}. {_CELL_ADVICE}"


def _columns_of_objects(frame: Any) -> Iterator[tuple[str, Any]]:
    for position, dtype in enumerate(frame.dtypes):
        if dtype == "object":
            yield f"column {frame.columns[position]!r}", frame.iloc[:, position].to_numpy()
    for position, level in enumerate(getattr(frame.index, "levels", [frame.index])):
        if level.dtype == "object":
            yield "the index", frame.index.get_level_values(position).to_numpy()


def _change(sent: Any, got: Any) -> str:
    """Continues a sentence about a cell; empty if the two are equivalent."""
    if type(sent) is type(got) and (type(sent) in PLAIN or type(sent) is dt.date) and sent == got:
        return ""
    if type(sent) is type(got) and getattr(got, "ndim", 0) > 0 and sent.dtype == got.dtype != "object":
        return ""  # Arrow has copied the array.
    sent, got = _plain(sent), _plain(got)
    if isinstance(sent, Mapping) and isinstance(got, Mapping):
        if added := [key for key in got if key not in sent]:
            return f"would get the key {shown(added[0])} of another row"
        return next(filter(None, (_change(each, got.get(key)) for key, each in sent.items())), "")
    if _has_items(sent) and _has_items(got) and len(sent) == len(got):
        if type(sent) is type(got) and PLAIN.issuperset(map(type, sent)) and sent == got:
            return ""
        return next(filter(None, map(_change, sent, got)), "")
    is_missing = sys.modules["pandas"].isna
    if is_missing(sent) is True or is_missing(got) is True:
        is_same = is_missing(sent) is is_missing(got)
    elif isinstance(sent, dt.datetime) and sent.tzinfo and type(got).__name__ == "datetime64":  # An array is in UTC.
        is_same = sent.astimezone(dt.timezone.utc).replace(tzinfo=None) == got
    else:
        is_same = bool(sent == got)
    return "" if is_same else f"has {shown(sent)}, which would arrive as {shown(got)}"


def _plain(value: Any) -> Any:
    """NumPy's numbers as Python's, which compare exactly. Its times stay, because they could become integers."""
    return value.tolist() if getattr(getattr(value, "dtype", None), "kind", "M") not in "mM" else value


def _has_items(value: Any) -> bool:
    return isinstance(value, (list, tuple, Set)) or getattr(value, "ndim", 0) > 0
